"""Run test modules of this folder on either interpreter: `run.py test_wire test_journal ...`.

`run.py --begin MS test_election ...`: networks begin at so many milliseconds instead of 0.

The unix port of MicroPython has neither pytest nor unittest. Prints a line a failure, then
`N passed, M failed`; exits 1 if anything failed or nothing ran.
"""

import gc
import sys

sys.path.insert(0, ".")

names = sys.argv[1:]
if names[:1] == ["--begin"]:
    from tests.portable import network

    network.begin_ms = int(names[1])
    del names[:2]
passed = 0
failed = 0
for name in names:
    module = __import__("tests.portable." + name, None, None, ["*"])
    for test in sorted(dir(module)):
        if not test.startswith("test_"):
            continue
        gc.collect()  # the heap of the one before is no matter of this one
        try:
            getattr(module, test)()
            passed += 1
        except Exception as error:
            failed += 1
            print("FAILED %s.%s" % (name, test))
            if hasattr(sys, "print_exception"):
                sys.print_exception(error)
            else:
                print(repr(error))
print("%d passed, %d failed" % (passed, failed))
sys.exit(1 if failed or not passed else 0)
