#!/bin/sh
# Configures the user and the services when the image is built. As on a new server, both firewalls are inactive.
set -eu

# Arguments: the name of a unit or configuration file below /etc/systemd, and the lines of its drop-in file.
write_drop_in() {
    directory=/etc/systemd/$1.d
    shift
    mkdir -p "$directory"
    printf '%s\n' "$@" > "$directory/lab.conf"
}

useradd --create-home --password '*' --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
printf '%s\n' 'PasswordAuthentication no' 'HostKey /etc/ssh/ssh_host_ed25519_key' > /etc/ssh/sshd_config.d/lab.conf

# Container images have this file, which prevents packages from starting and restarting their services.
rm -f /usr/sbin/policy-rc.d
rm -f /etc/systemd/system/timers.target.wants/*
systemctl enable containerd docker ssh systemd-networkd systemd-resolved ufw
write_drop_in resolved.conf '[Resolve]' FallbackDNS= LLMNR=no MulticastDNS=no

# The host's Docker restarts the container unless it exits with code 0. That distinguishes a poweroff from a reboot.
for action in poweroff halt; do
    write_drop_in "system/systemd-$action.service" '[Unit]' SuccessAction=exit-force
done

# The kernel, its log, the clock, the devices and the consoles belong to the host.
write_drop_in journald.conf '[Journal]' ReadKMsg=no Audit=
write_drop_in logind.conf '[Login]' NAutoVTs=0 ReserveVT=0
write_drop_in system/systemd-sysctl.service '[Service]' ExecStart= 'ExecStart=/usr/lib/systemd/systemd-sysctl --prefix=/net'
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
mkdir -p /etc/systemd/system-generators
ln -s /dev/null /etc/systemd/system-generators/systemd-ssh-generator
systemctl mask \
    apparmor.service dev-hugepages.mount modprobe@.service systemd-modules-load.service \
    console-getty.service getty-static.service getty.target getty@.service \
    proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount systemd-binfmt.service \
    sys-fs-fuse-connections.mount sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
    systemd-firstboot.service systemd-journald-audit.socket systemd-pstore.service systemd-random-seed.service \
    systemd-remount-fs.service systemd-timesyncd.service \
    systemd-udev-trigger.service systemd-udevd-control.socket systemd-udevd-kernel.socket systemd-udevd.service
