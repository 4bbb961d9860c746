# Tests whether the server can download the inputs of a build. Changes nothing.
probe_seconds=15

# Print the server's own settings that redirect a build's downloads, as KEY=VALUE lines without credentials.
print_download_settings() {
  set +e
  if has_program curl || has_program python3; then echo can_probe=1; fi
  env | grep -E '^(FAIRLEAD_[A-Z]+_MIRROR|GOPROXY)=' | sed -e 's#//[^/]*@#//#g' -e 's#//[^/:,|]*:[^,|]*@#//#g' -e 's#[^/=,|]*@##g'
  grep -qs '^GOPROXY=' "${HOME:-/root}/.config/go/env" && echo has_go_settings=1
  { env; cat /etc/pip.conf /etc/xdg/pip/pip.conf "${HOME:-/root}/.pip/pip.conf" "${HOME:-/root}/.config/pip/pip.conf"; } 2>/dev/null |
    grep -Eiq '^(pip_)?(index.url|no.index|proxy|config_file) *[=:]' && echo has_pip_settings=1
  grep -qs '"proxies"' "${HOME:-/root}/.docker/config.json" && echo has_container_proxy=1
  # The build installs the public CAs together with Python.
  [ -s /etc/ssl/certs/ca-certificates.crt ] && echo has_public_cas=1
  printf 'docker_info=%s\n' "$(docker info --format '{{json .}}' 2>/dev/null)"
}

# Arguments: HEAD or GET, and a URL. Print the final HTTP status, or else dns, tls, timeout or connection.
request_status() {
  accept='Accept: application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json'
  accept="$accept, application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*"
  if has_program curl; then request_with_curl "$@"; else request_with_python "$@"; fi
}

request_with_curl() {
  if [ "$1" = HEAD ]; then method=--head; else method=--range; fi
  # shellcheck disable=SC2046 # the argument of --range, or none
  code=$(curl --disable --silent --location --globoff --max-time $probe_seconds --output /dev/null --header "$accept" \
    --write-out '%{http_code}' $method $([ "$1" = HEAD ] || echo 0-0) --url "$2")
  case $?:$code in
    0:* | *:2??) echo "$code" ;;
    5:* | 6:*) echo dns ;;
    28:*) echo timeout ;;
    35:* | 60:* | 77:*) echo tls ;;
    *) echo connection ;;
  esac
}

# Some CDNs block Python's default user agent.
request_with_python() {
  python3 -I -c '
import os, socket, ssl, sys, threading, urllib.error, urllib.request
method, url, accept, seconds = sys.argv[1:]
def finish(result):
    print(result, flush=True)
    os._exit(0)
threading.Timer(float(seconds), finish, ["timeout"]).start()
try:
    headers = {"Accept": accept.partition(" ")[2], "Range": "bytes=0-0", "User-Agent": "fairlead"}
    finish(urllib.request.urlopen(urllib.request.Request(url, headers=headers, method=method)).status)
except urllib.error.HTTPError as error:
    finish(error.code)
except Exception as error:
    cause = getattr(error, "reason", error)
    finish("dns" if isinstance(cause, socket.gaierror) else "tls" if isinstance(cause, ssl.SSLError) else "connection")
' "$1" "$2" "$accept" $probe_seconds
}

# Arguments: a URL, and a proxy's URL, "direct", or "default" for the server's environment.
# GET repeats a failed HEAD request, which some servers reject. Docker Hub counts only authenticated GET requests.
probe_url() (
  case $2 in
    default) export http_proxy="${http_proxy-${HTTP_PROXY:-}}" ;; # curl ignores the uppercase name
    direct) export no_proxy='*' ;;
    *) unset no_proxy NO_PROXY; export http_proxy="$2" https_proxy="$2" ;;
  esac
  unset all_proxy ALL_PROXY # only curl would use them
  result=$(request_status HEAD "$1")
  case $result in 2?? | 401) echo "$result" ;; *) request_status GET "$1" ;; esac
)

# The arguments are pairs for `probe_url`. Print each pair's number, from 0, and its result.
probe_downloads() {
  set +e
  number=0
  while [ $# -gt 0 ]; do
    echo "$number $(probe_url "$1" "$2" </dev/null 2>/dev/null)" &
    number=$((number + 1))
    shift 2
  done
  wait
}
