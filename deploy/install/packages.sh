# Installs Docker Engine 23 or newer: the distribution's package if that is new enough, and otherwise Docker's.
# The script from `fairlead node provision` includes these functions, and runs them without `set -e`.

install_docker() {
  if command -v apt-get >/dev/null; then install_docker_with_apt; else install_docker_with_dnf; fi
}

# On a first boot, cloud-init or automatic updates have apt's locks. apt itself cannot wait for most of them.
run_apt() {
  apt_deadline=$(($(date +%s) + 900))
  until { apt_errors=$(LC_ALL=C apt-get -q "$@" 2>&1 >&3 3>&-); } 3>&1; do
    if ! apt_lock=$(printf '%s\n' "$apt_errors" | grep -m 1 -E 'Could not get lock|locked by another process'); then
      printf '%s\n' "$apt_errors" >&2
      return 1
    elif [ "$(date +%s)" -ge "$apt_deadline" ]; then
      echo "apt is still in use after 15 minutes: ${apt_lock#E: }" >&2
      return 1
    fi
    echo "waiting for another package manager: ${apt_lock#E: }"
    sleep 3
  done
  [ -z "$apt_errors" ] || printf '%s\n' "$apt_errors" >&2
}

# --no-remove protects conflicting packages, such as another containerd.
install_with_apt() { run_apt -y --no-remove install "$@"; }

install_docker_with_apt() {
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
  dpkg --configure -a || true # completes an interrupted installation, unless automatic updates have the lock
  run_apt update || return
  major=$(LC_ALL=C apt-cache policy docker.io | sed -n 's/^ *Candidate: \([0-9]*\)\..*/\1/p' | head -n 1)
  if [ "${major:-0}" -ge 23 ]; then
    # shellcheck disable=SC2046 # one package name, or none
    install_with_apt docker.io $(apt-cache search --names-only '^docker-cli$' | cut -d ' ' -f 1)
    return
  fi
  grep -rqs '^[^#]*download.docker.com' /etc/apt/sources.list /etc/apt/sources.list.d || add_apt_repository || return
  install_with_apt docker-ce docker-ce-cli containerd.io
}

add_apt_repository() (
  . /etc/os-release
  url=https://download.docker.com/linux/debian key=/etc/apt/keyrings/docker.asc
  [ -z "${UBUNTU_CODENAME:-}" ] || url=${url%/*}/ubuntu
  install_with_apt ca-certificates curl && mkdir -p "${key%/*}" && curl -fsSL --max-time 60 "$url/gpg" -o "$key" &&
    echo "deb [signed-by=$key] $url ${UBUNTU_CODENAME:-$VERSION_CODENAME} stable" >/etc/apt/sources.list.d/docker.list &&
    run_apt update
)

# The cloud images of the Red Hat 10 family omit netfilter modules that Docker and Kubernetes require.
install_kernel_modules() {
  ! modprobe -anq xt_addrtype br_netfilter || return 0
  dnf -y install "kernel-modules-extra-$(uname -r)" && return
  echo "cannot install the running kernel's modules. Run 'dnf install kernel kernel-modules-extra', and reboot" >&2
  return 1
}

install_docker_with_dnf() (
  . /etc/os-release
  case $ID in fedora | rhel) ;; amzn) dnf -y install docker && systemctl enable --now docker.service; exit ;; *) ID=centos ;; esac
  case ${VERSION_ID:-} in 10 | 10.*) install_kernel_modules || exit ;; esac
  file=/etc/yum.repos.d/docker-ce.repo
  [ -s "$file" ] || curl -fsSL --max-time 60 "https://download.docker.com/linux/$ID/docker-ce.repo" -o "$file" || exit
  dnf -y install docker-ce docker-ce-cli containerd.io && systemctl enable --now docker.service
)
