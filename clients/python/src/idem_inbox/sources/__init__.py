"""Feeds a runner from a broker. Internal to the package."""
