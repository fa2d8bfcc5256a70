"""What the view writes beside the hardware parts of a simulated board."""

import re

from raftnow.client.protocol.simulated import Part

# The user can drag these kinds of parts. Each maps to its minimum and maximum value.
RANGES = {"slider": (0.0, 1.0), "thermometer": (-10.0, 50.0)}
# PWM in this range may drive a buzzer. It may also dim a motor or a lamp, so the name decides.
_AUDIBLE_MIN_HZ = 20
_AUDIBLE_MAX_HZ = 5000
_SOUNDS = re.compile("alarm|beep|bell|buzz|chime|horn|piezo|siren|sound|speaker|tone", re.I)
# A servo gets pulses at about 50 Hz, whose length sets its angle.
_SERVO_HZ = range(40, 61)
_SERVO_0_DEGREES_MS = 0.5
_SERVO_180_DEGREES_MS = 2.5


def caption_of(part: Part) -> str:
    """Return the caption of a hardware part: its name in the app, or else its pin."""
    return part.name or f"pin {part.pin}"


def range_of(part: Part) -> tuple[float, float] | None:
    """Return the minimum and maximum of a part that the user can drag, or else None."""
    return part.range or RANGES.get(part.kind)


def servo_degrees(part: Part) -> float | None:
    """Return the angle of a servo, from 0 to 180. None if `part` gets no pulses for a servo."""
    if part.hz is None or part.hz not in _SERVO_HZ:
        return None
    pulse_ms = 1000 * part.level / part.hz
    degrees = 180 * (pulse_ms - _SERVO_0_DEGREES_MS) / (_SERVO_180_DEGREES_MS - _SERVO_0_DEGREES_MS)
    return min(max(0, degrees), 180) if -20 < degrees < 200 else None


def label_of(part: Part) -> str:
    """Return the value to show beside a hardware part, like "21.5°", or "" if there is none."""
    if part.kind == "thermometer":
        return f"{part.value:.1f}°"
    if part.range is not None:  # a slider that the user has defined
        return f"{part.value:.4g}"
    if part.kind == "slider":
        return f"{part.value:.0%}"
    if (degrees := servo_degrees(part)) is not None:
        return f"{degrees:.0f}°"
    if not (part.hz and part.level):
        return ""
    is_audible = _AUDIBLE_MIN_HZ <= part.hz < _AUDIBLE_MAX_HZ
    is_tone = _SOUNDS.search(part.name) if part.name else round(part.level, 2) == 0.5
    return f"{part.hz} Hz" if is_audible and is_tone else f"{part.level:.0%}"
