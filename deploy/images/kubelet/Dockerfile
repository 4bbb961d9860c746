FROM fairlead/network-base:1
ARG SOURCE_DATE_EPOCH
# These packages format and mount volumes. The base image already has losetup and nsenter.
RUN apt-get update \
 && apt-get install -y --no-install-recommends e2fsprogs mount nfs-common xfsprogs \
 && find /var/log -type f -delete \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/*
COPY bin/kubelet /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/kubelet"]
