FROM debian:trixie-slim
ARG SOURCE_DATE_EPOCH
# On Debian's base, which servers hold anyway. Its links come first in PATH.
RUN apt-get update \
 && apt-get install -y --no-install-recommends busybox \
 && find /var/log -type f -delete \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
 && busybox --install -s /usr/local/bin \
 && ln -sf busybox /bin/sh
CMD ["sh"]
