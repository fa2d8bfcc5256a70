"""Run portable test modules on either interpreter: `run.py raft.test_wire ...`.

With `run.py --begin MS raft.test_election ...`, each Network starts at MS ms instead of 0.

The unix port of MicroPython has neither pytest nor unittest. This runner prints one line per
failure, then `N passed, M failed`. It exits with 1 if a test failed or none ran.
"""

import gc
import sys

sys.path.insert(0, ".")

names = sys.argv[1:]
if names[:1] == ["--begin"]:
    from tests.support.portable import network

    network.begin_ms = int(names[1])
    del names[:2]
passed = 0
failed = 0
for name in names:
    module = __import__("tests." + name, None, None, ["*"])
    for test in sorted(dir(module)):
        if not test.startswith("test_"):
            continue
        # The previous test's garbage must not affect this one.
        gc.collect()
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
