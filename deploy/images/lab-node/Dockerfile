FROM debian:trixie-slim
ARG SOURCE_DATE_EPOCH
# The machine ID is empty, so that each lab node generates its own.
RUN apt-get update \
 && apt-get install -y --no-install-recommends \
      ca-certificates docker-cli docker.io iproute2 iptables kmod procps \
 && find /var/log -type f -delete \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
 && : > /etc/machine-id
COPY entrypoint.sh /usr/local/sbin/lab-node
ENTRYPOINT ["/usr/local/sbin/lab-node"]
STOPSIGNAL SIGTERM
VOLUME ["/var/lib/docker"]
