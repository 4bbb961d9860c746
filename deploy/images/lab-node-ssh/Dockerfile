# A lab node like a rented server: a user logs in with an SSH key and uses sudo. Each node generates its own host keys.
FROM fairlead/lab-node:2
RUN apt-get update \
 && apt-get install -y --no-install-recommends curl openssh-server sudo \
 && useradd --create-home --password '*' --shell /bin/bash admin \
 && echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin \
 && echo 'PasswordAuthentication no' > /etc/ssh/sshd_config.d/lab.conf \
 && find /var/log -type f -delete \
 && rm -rf /etc/ssh/ssh_host_* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/* \
 && : > /etc/machine-id
ENTRYPOINT ["sh", "-ec", "ssh-keygen -A; mkdir -p /run/sshd; /usr/sbin/sshd; exec lab-node"]
