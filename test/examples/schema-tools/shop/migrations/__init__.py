"""The migrations that with_django.py applies."""
