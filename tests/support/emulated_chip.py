"""Support for scripts that run on the official image in the emulated processor."""

# A script that imports the app runner must begin with these stubs. The real modules need ESP-IDF's
# heap and network stack, which the emulator lacks.
STUB_MODULES = """
import sys
class esp32:
    HEAP_DATA = 4
    idf_heap_info = lambda kind: [(0, 100_000, 0, 0)]
class network:
    STA_IF = 0
sys.modules.update(esp32=esp32, network=network, socket=sys)
"""
