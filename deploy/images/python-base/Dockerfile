# The agent needs the network tools to clean up a host. Every node already has that layer for other images.
FROM fairlead/network-base:1
ARG SOURCE_DATE_EPOCH
RUN apt-get update \
 && apt-get install -y --no-install-recommends python3 \
 && find /var/log -type f -delete \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
 && python3 -m venv --without-pip /opt/fairlead
# The host downloads these packages and verifies their hashes, so the build needs no access to a package index.
COPY python/ /opt/fairlead/lib/python3.13/site-packages/
RUN /opt/fairlead/bin/python -m compileall -q --invalidation-mode unchecked-hash /opt/fairlead/lib
