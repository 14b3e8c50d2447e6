"""Keeps messages in order. Internal to the package."""
