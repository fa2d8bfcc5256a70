"""User apps: deployment to all nodes by radio, and execution."""
