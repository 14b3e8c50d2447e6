"""The runner's parts. Internal to the package."""
