"""Random faults and attacks, and copies of the firmware with a known bug."""
