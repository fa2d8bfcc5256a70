"""Apps, clusters and random data that the tests in several folders use."""
