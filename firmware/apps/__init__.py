"""Apps of users, and patches to the firmware: how they get to all nodes by radio, and run."""
