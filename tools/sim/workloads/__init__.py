"""The clients and lock holders that use a cluster, and the checks of what they have achieved."""
