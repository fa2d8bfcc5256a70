"""User apps and firmware patches: deployment to all nodes by radio, and execution."""
