FROM fairlead/network-base:1
ARG SOURCE_DATE_EPOCH
# Perl is a dependency of the SNMP library, which keepalived links but does not use here.
RUN apt-get update \
 && apt-get install -y --no-install-recommends keepalived \
 && find /var/log -type f -delete \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
      /usr/share/perl /usr/lib/*-linux-gnu/perl /usr/share/snmp /usr/share/misc/pci.ids
COPY apiserver-answers keep-address /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/keep-address"]
