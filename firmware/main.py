"""The firmware's entry point, which MicroPython runs as /main.py after boot.py."""


def collect(config):
    from raftnow.collector.main import run

    run(config)


def start():
    from raftnow.firmware.start import start

    return start(collect)


if not globals().get("safe_mode"):
    from raftnow.firmware.health import supervisor

    supervisor.run(start)
