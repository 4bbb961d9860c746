FROM fairlead/network-base:1
RUN apt-get update \
 && apt-get install -y --no-install-recommends gcc libc6-dev libnftnl-dev
COPY nft_compat.c /
RUN gcc -O2 -Wall -Werror -shared -fPIC -s -o /nft_compat.so /nft_compat.c -lnftnl

FROM fairlead/network-base:1
COPY --from=0 /nft_compat.so /usr/local/lib/
# This wrapper precedes /usr/sbin/nft in PATH.
COPY nft /usr/local/sbin/
COPY bin/kube-proxy /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/kube-proxy"]
