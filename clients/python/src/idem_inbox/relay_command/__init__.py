"""The command idem-inbox relay."""
