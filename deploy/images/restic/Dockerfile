FROM fairlead/network-base:1
# Debian 13 has restic 0.18.0, which crashes if a directory vanishes during a backup.
COPY bin/restic /usr/bin/
COPY run-restic.sh /usr/local/bin/run-restic
ENTRYPOINT ["ionice", "--ignore", "--class=2", "--classdata=7", "/bin/sh", "/usr/local/bin/run-restic"]
