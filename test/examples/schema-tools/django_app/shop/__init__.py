"""An application with nothing but the inbox."""
