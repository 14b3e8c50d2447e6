# An extension image for CloudNativePG; see docs/start/installation.md.  In the repository:
#
#     docker build -f examples/cloudnativepg/Dockerfile --build-arg BASE=YOUR_POSTGRESQL_IMAGE .
ARG BASE
FROM $BASE AS build
USER root
RUN apt-get update && apt-get install -y gcc libc6-dev make postgresql-server-dev-18
COPY . /src
RUN make -C /src install datadir=/image/share pkglibdir=/image/lib

FROM scratch
COPY --from=build /image/ /
