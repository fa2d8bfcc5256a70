"""How much of a chip's memory is left for ESP-IDF, and so for Wi-Fi, beside MicroPython's heap."""

# The heap grows in big steps, when a garbage collection has freed too little. (up to so many bytes
# in use, so many bytes are left), measured with the official image.
LEAPS = ((51_000, 98_304), (112_000, 41_000))
