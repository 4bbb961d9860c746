# A lab node like a rented server: it boots systemd, and a user logs in with an SSH key and uses sudo.
FROM fairlead/lab-node:2
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      curl dbus libpam-systemd nftables openssh-server sudo systemd systemd-resolved systemd-sysv ufw \
 && find /var/log -type f -delete \
 && rm -rf /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
 && : > /etc/machine-id
COPY boot.sh configure.sh /usr/local/lib/lab/
RUN /usr/local/lib/lab/configure.sh
ENTRYPOINT ["/usr/local/lib/lab/boot.sh"]
# systemd powers off on this signal.
STOPSIGNAL SIGRTMIN+4
