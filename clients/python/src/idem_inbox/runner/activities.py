"""Nothing imports this but the tests of earlier releases, which "make check-releases" runs."""
from ..runtime.interface import Activities as Activities
