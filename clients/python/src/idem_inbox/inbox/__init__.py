"""The older entry points, which return verdicts. Internal to the package."""
