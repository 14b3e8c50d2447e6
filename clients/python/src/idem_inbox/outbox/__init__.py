"""Publishes what handlers send. Internal to the package."""
