// How a host differs from Debian on a machine of its own, for which meshd's hints are written.

/**
 * A way in which a host differs from Debian on a machine of its own.
 *
 * - `container`: it shares the kernel of another machine, as an LXC container does.
 * - `dnf`: it installs packages with dnf. `snap`: its engine is Ubuntu's snap.
 * - `no-header-rewrite`: nftables may not rewrite packet headers.
 * - `no-bridge-filter`: bridged packets do not pass the IP firewall (`br_netfilter`).
 * - `no-memory-limit`, `no-pids-limit`: its engine discards that limit, for lack of the cgroup
 *   controller.
 */
export type HostTrait =
  | 'container'
  | 'dnf'
  | 'snap'
  | 'no-header-rewrite'
  | 'no-bridge-filter'
  | 'no-memory-limit'
  | 'no-pids-limit'

/**
 * The text to replace in a hint for each trait of a host. No pattern matches its own result,
 * because the doctor adapts every finding, also one whose remedy was adapted.
 */
const replacements: readonly (readonly [HostTrait, RegExp, string])[] = [
  [
    'container',
    /^modprobe tun$|^chmod 666 \/dev\/net\/tun.*?does/,
    'pass the device into this container; on a Proxmox host, run `pct set ID --dev0 /dev/net/tun,mode=0666` and restart the container',
  ],
  [
    'container',
    /^(?!on the host of).*(?:nf_conntrack_max|timedatectl|modprobe|cgroup_enable|the kernel has nftables)/,
    'on the host of this container, $&',
  ],
  ['dnf', /\bapt(?:-get)? install\b/, 'dnf install'],
  ['dnf', /(?<=dnf install.* )conntrack(?!-)/, 'conntrack-tools'],
  ['dnf', /(?<=dnf install.* )iproute2/, 'iproute'],
  ['dnf', /(?<=dnf install.* )openssh-client\b/, 'openssh-clients'],
  ['snap', /systemctl restart docker\b/, 'snap restart docker'],
  ['snap', /-u docker\b(?: -u containerd)?/, '-u snap.docker.dockerd'],
]

/** Returns the form of a hint that can be followed on a host with these traits. Unknown traits have no effect. */
export const adaptHint = (hint: string, traits: readonly string[] = []): string =>
  replacements.reduce(
    (text, [trait, pattern, replacement]) =>
      traits.includes(trait) ? text.replace(pattern, replacement) : text,
    hint,
  )
