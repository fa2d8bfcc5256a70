"""The host side: the client library, the model of a cluster, and the viewer."""
