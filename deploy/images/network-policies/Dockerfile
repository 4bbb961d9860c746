FROM fairlead/network-base:1
COPY bin/network-policies /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/network-policies"]
