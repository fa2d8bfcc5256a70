"""The memory that MicroPython's heap leaves for ESP-IDF, and so for Wi-Fi, on a chip."""

# The heap grows in large steps when a garbage collection frees too little. Each pair is (maximum
# bytes in use, bytes left), measured with the official image.
GROWTH_STEPS = ((51_000, 98_304), (112_000, 41_000))
