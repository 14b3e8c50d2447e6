import pytest
from services import LANGUAGES, Service


@pytest.fixture(params=LANGUAGES)
def language(request):
    return request.param


@pytest.fixture(params=["packaged", "copied"])
def publisher(request):
    return request.param


@pytest.fixture
def start():
    """Starts services, which are killed after the test."""
    services = []

    def start_service(*arguments, **settings):
        services.append(Service(*arguments, **settings))
        return services[-1]

    yield start_service
    for service in services:
        service.process.kill()
        service.process.wait()
        print(service.log()[-3000:])
