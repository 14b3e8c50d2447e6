"""Runs the same coroutines in threads or on asyncio. Internal to the package."""
