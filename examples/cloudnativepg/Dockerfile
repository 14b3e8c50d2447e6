# An extension image for CloudNativePG.  It needs PostgreSQL 18, and Kubernetes 1.35, or 1.33 with
# the feature gate ImageVolume.  docs/internals/reliability.md says which parts are tested.
#
# 1. In the repository, build the image from your cluster's PostgreSQL image:
#
#        docker build -f examples/cloudnativepg/Dockerfile --build-arg BASE=YOUR_POSTGRESQL_IMAGE .
#
# 2. Add "extensions" to the Cluster.  Add "shared_preload_libraries" only after that change has
#    rolled out, and keep the libraries that it already lists.
#
#        spec:
#          postgresql:
#            extensions:
#              - name: idem-inbox
#                image:
#                  reference: YOUR_IMAGE
#            shared_preload_libraries: [idem_inbox]
#
# 3. Run the first step of docs/start/production.md in the application's database as the
#    superuser, for example with "kubectl cnpg psql".  If a Database resource declares the extension,
#    give it "schema: inbox" and declare that schema too, or the extension goes into public.
ARG BASE
FROM $BASE AS build
USER root
RUN apt-get update && apt-get install -y gcc libc6-dev make postgresql-server-dev-18
COPY . /src
RUN make -C /src install datadir=/image/share pkglibdir=/image/lib

FROM scratch
COPY --from=build /image/ /
