#!/bin/bash
# Creates, enters and removes the namespaces of a sandbox; see sandbox.ts.
#
#   sandbox.sh hold DIR [host-network]   holds a sandbox until standard input closes, then removes it and DIR
#   sandbox.sh enter DIR COMMAND...      runs a command in it, in the current directory
set -eu
shopt -s nullglob
action=$1 dir=$2
shift 2

# Moves this process to the cgroup SUFFIX of the sandbox, in every hierarchy.
join_cgroups() {
  while read -r _ group; do echo $BASHPID >"$group$1/cgroup.procs"; done <"$dir/cgroups"
}

# Creates children of this process's cgroups, so that its limits also apply to the sandbox.
create_cgroups() {
  while IFS=: read -r _ controllers path; do
    mount=/sys/fs/cgroup/${controllers#name=}
    [[ $controllers ]] || mount+=unified
    [[ -d $mount ]] || continue
    group=$mount${path%/}/${dir##*/}
    echo "$(realpath "$mount") $group" >>"$dir/cgroups"
    for child in "$group" "$group/system"; do
      mkdir "$child"
      if [[ $controllers == cpuset ]]; then
        for file in cpus mems; do cat "$child/../cpuset.$file" >"$child/cpuset.$file"; done
      fi
      # With the default weight, all containers together would get as much CPU as one busy thread of the host.
      if [[ -f $child/cpu.shares ]]; then echo 8192 >"$child/cpu.shares"; fi
    done
  done </proc/self/cgroup
}

remove() {
  while read -r _ group; do
    # A cgroup is busy until the processes that entered the sandbox have exited.
    for _ in {1..100}; do
      if [[ ! -d $group ]] || find "$group" -depth -type d -delete 2>/dev/null; then break; fi
      sleep 0.1
    done
  done <"$dir/cgroups"
  rm -rf --one-file-system "$dir"
}

cover_files() {
  resolver=$(cat /etc/resolv.conf)
  for path in /etc /opt /var/lib /var/log /var/cache; do
    mkdir -p "$dir/upper$path" "$dir/work$path"
    mount --no-mtab -t overlay overlay -o "lowerdir=$path,upperdir=$dir/upper$path,workdir=$dir/work$path" "$path"
  done
  mount --no-mtab -t tmpfs -o mode=755 tmpfs /run
  rm /etc/resolv.conf
  echo "$resolver" >/etc/resolv.conf
  printf '127.0.0.1 localhost sandbox\n' >/etc/hosts
  hostname sandbox
}

# Makes the kernel's global settings read-only, and shows the sandbox's cgroups as the roots.
cover_kernel() {
  mkdir /run/cgroup
  mount -t tmpfs -o mode=755 tmpfs /run/cgroup
  find /sys/fs/cgroup -maxdepth 1 -type l -exec cp --no-dereference {} /run/cgroup \;
  while read -r mount group; do mount --mkdir --bind "$group" "/run/cgroup/${mount##*/}"; done <"$dir/cgroups"
  umount --recursive /sys
  mount -t sysfs sysfs /sys
  mount -o remount,bind,ro /sys
  mount --move /run/cgroup /sys/fs/cgroup
  for path in /proc/sys/{kernel,vm,fs}; do mount --bind -o ro "$path" "$path"; done
}

# Both ends of the link are inside the sandbox, so the default route leads nowhere.
create_network() {
  ip link set lo up
  ip link add eth0 up type veth peer name nowhere
  ip link set nowhere up
  ip address add 10.200.0.1/24 dev eth0
  ip route add default via 10.200.0.2
}

case $action in
hold)
  : >"$dir/cgroups"
  trap remove EXIT
  create_cgroups
  network=--net
  if [[ ${1-} == host-network ]]; then network=; fi
  (
    join_cgroups ''
    exec unshare --mount --pid --ipc --uts --cgroup $network --fork --kill-child bash "$0" boot "$dir" "$network"
  )
  ;;
boot)
  # /proc is still the host's, and gives the ID by which the host knows this process.
  read -r pid _ </proc/self/stat
  echo "$pid" >"$dir/pid"
  mount --no-mtab -t proc proc /proc
  cover_files
  cover_kernel
  if [[ $1 ]]; then create_network; fi
  # The mounts were made private on entry, so they are shared only with the containers.
  mount --make-rshared /
  echo ready
  # When this process exits, the kernel kills all others in the sandbox.
  exec catatonit -- cat
  ;;
enter)
  join_cgroups /system
  # nsenter does not forward signals, so the command gets SIGTERM when nsenter ends.
  exec nsenter --target "$(<"$dir/pid")" --mount --pid --ipc --uts --cgroup --net \
    setpriv --pdeathsig TERM env --chdir="$PWD" "$@"
  ;;
esac
