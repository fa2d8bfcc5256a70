"""MicroPython runs this after boot.py, as /main.py: it starts the firmware."""


def collect(config):
    from raftnow.collector.main import run

    run(config)


def start():
    from raftnow.firmware.start import start

    return start(collect)


if not globals().get("safe_mode"):
    from raftnow.firmware.health import supervisor

    supervisor.run(start)
