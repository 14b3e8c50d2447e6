"""Messages, their stored form, and their errors. Internal to the package."""
