# Installs Docker Engine 23 or newer: the distribution's package if that is new enough, and otherwise Docker's.
# The script from `fairlead provision` includes these functions, and runs them without `set -e`.

install_docker() {
  if command -v apt-get >/dev/null; then install_docker_with_apt; else install_docker_with_dnf; fi
}

# --no-remove protects conflicting packages, such as another containerd.
install_with_apt() { apt-get -qy --no-remove -o DPkg::Lock::Timeout=600 install "$@"; }

install_docker_with_apt() {
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
  dpkg --configure -a || true # completes an interrupted installation, unless automatic updates have the lock
  apt-get -q update || return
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
    apt-get -q update
)

install_docker_with_dnf() (
  . /etc/os-release
  case $ID in fedora | rhel) ;; amzn) dnf -y install docker && systemctl enable --now docker.service; exit ;; *) ID=centos ;; esac
  file=/etc/yum.repos.d/docker-ce.repo
  [ -s "$file" ] || curl -fsSL --max-time 60 "https://download.docker.com/linux/$ID/docker-ce.repo" -o "$file" || exit
  dnf -y install docker-ce docker-ce-cli containerd.io && systemctl enable --now docker.service
)
