"""Statements, connections and transactions. Internal to the package."""
