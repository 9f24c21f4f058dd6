// The closed list of the remedies that an error in a node's record or response can lead to.
//
// A worker can write any text, and an error may end with the output of a task, an engine or another
// program. So a node sends no hint: it sends a code beside the error, and the reader words it. The
// words may change freely. The codes are part of records and of stored data, so do not rename them.
import { adaptHint } from './host-traits.ts'

/** What to do about an error, as a node sends it. A reader ignores one that it cannot word. */
export interface Remedy {
  /** A key of one of the tables in this file. */
  readonly code: string
  /** The arguments of a hint in `namedHints`. */
  readonly names?: readonly string[]
  /** The `HostTrait`s of the host on which the remedy is to be followed. */
  readonly traits?: readonly string[]
}

declare module '#mesh/base/mesh-error.ts' {
  interface Fault {
    /** The code of `hint`, for a fault that may reach another node. See `advise`. */
    readonly remedy?: Remedy | undefined
  }
}

/** The hints for an error about a node's engine, networks, ports or ingress. */
const hostHints = {
  restartEngine: 'restart the engine',
  startContainerd: 'read `journalctl -u containerd` there, and run `systemctl start containerd`',
  runAsRoot: 'start it as root',
  loadTun: 'modprobe tun',
  openTun: 'chmod 666 /dev/net/tun, as udev does',
  checkKernel: 'check that the kernel has nftables, NAT and TAP devices, or reboot the node',
  useHostNetwork: "run meshd on the engine's host network, and not with a rootless engine",
  seeContainers: "run meshd with CAP_SYS_ADMIN, in the engine's PID namespace",
  filterBridges:
    'modprobe br_netfilter on the host, and sysctl net.bridge.bridge-nf-call-iptables=1 on the node',
  runOneDaemon: 'one per machine',
  grantCapability: 'grant that',
  chooseUser: 'choose a user that exists in this user namespace, with --ingress-user',
  openPath: 'chmod -R o+rX that path, and chmod o+x the folders above it',
  checkPortLabels: "check the port's mesh.ingress labels",
  correctLabel: 'service update --label-add or --label-rm',
  publishOtherPort: 'publish another port',
} as const

/** The hints for an address that cannot be bound. */
const bindHints = {
  allowLowPorts:
    'run meshd as root or with CAP_NET_BIND_SERVICE, or lower sysctl net.ipv4.ip_unprivileged_port_start',
  stopListener: 'find it with `ss -lntup` and stop it, or choose another port or address',
  checkPolicies:
    "check SELinux, AppArmor, systemd's SocketBindDeny= and sysctl net.ipv4.ip_unprivileged_port_start",
  addAddress: 'add the address to an interface, or choose one that `ip addr` lists',
  enableIpv6: "enable IPv6 (kernel, systemd's RestrictAddressFamilies=), or choose IPv4",
  raiseFileLimit: 'raise `ulimit -n` for meshd (`LimitNOFILE=` in a systemd unit)',
  freeMemory: 'free memory, or raise `sysctl net.ipv4.tcp_mem`',
  readManual: 'see `man 2 bind` for this error',
} as const

/** The hints for an error of a backup, a restore or a move. */
const dataHints = {
  seeDoctor: 'see `meshctl doctor`',
  stopContainer: 'stop it',
  removeVolume: 'remove it there',
  shortenPath: 'remove or shorten it',
  mountWritable: 'mount it writable',
  createSource: 'create it, or mount its disk',
  createFolder: 'create it; or use --as',
  emptyFolder: 'stop the service, and move the files away; or use --as',
  includeParent:
    'mount the folder that holds it, or set `mesh.backup.exclude: PATH` in deploy.labels, with its path in the container',
  exclude: 'set `mesh.backup.exclude: PATH` in deploy.labels, with its path in the container',
  decideOnSize:
    'to back it up, set `mesh.backup.include: PATH` in deploy.labels, with its path in the container; mesh.backup.exclude leaves it out',
  pause: 'set mesh.backup.method=pause',
  pauseOrDump: 'set mesh.backup.method=pause, or mesh.backup.dump',
  avoidPause: 'set mesh.backup.dump, or mesh.backup.method=stop or live',
  freeSpace: 'free some space',
  freeSpaceOrDump: 'free some space, or set mesh.backup.dump or mesh.backup.method=live',
  freeSpaceOrMoveFiles: 'free some space there, or stop the service and move the files away',
  freeSpaceOrChooseNode: 'free some there, or choose another node',
  fitNode: 'let the task fit that node, or choose another node',
  enlargeTarget:
    'give it more space, lower mesh.backup.keep, or delete the folders of removed volumes there',
  mountTarget:
    "check that the target's disk is mounted, or, if its address was changed, copy the folders from the former one",
  keepImageVolume: 'they end with the task, so save them first; then mount a volume at that path',
  revealFiles:
    'a disk or a folder was mounted, unmounted or replaced since the task started, or only the engine sees it; put the data of the task at that path',
  restartForFile:
    'save what the task has written since, and then give it the new file with `meshctl service update --force`',
  readAllInput: 'it runs with pipefail, so each command of a pipe must read all of its input',
  writeToStdout: 'make it write to standard output',
  checkUnreadable: "if that lasts, check the target's disk",
} as const

/** The hints for a failed command in a task, and for a failed connection to a task. */
const sessionHints = {
  runDoctor: 'run `meshctl doctor`',
  listTasks: 'see the state of the tasks with `meshctl service ps`',
  allowCommands: 'npm start -- --allow-host-commands, or meshd up --host-commands allow',
  omitTerminal: 'leave out -t',
  omitUser: 'leave out -u',
} as const

/** A hint with arguments, each of which must match `name`. */
interface NamedHint {
  readonly name: RegExp
  readonly word: (...names: string[]) => string
}

type NamedCode =
  | 'install'
  | 'reinstall'
  | 'upgrade'
  | 'startEngine'
  | 'freePort'
  | 'inspectVolume'
  | 'awaitUndo'
  | 'mountDisk'
  | 'listCopies'

const volumeName = /^[\w/][\w./@+-]*$/
const packageName =
  /^(?:nftables|conntrack|iproute2|rsync|findutils|coreutils|openssh-client|restic|rclone)$/

/**
 * The hints that take names. Those for a volume name no restore, because a node does not know whether
 * other replicas have newer data. `volume inspect` shows that advice.
 */
const namedHints: Record<NamedCode, NamedHint> = {
  install: {
    name: packageName,
    word: (first, ...more) => `apt install ${[first, ...more].join(' ')}`,
  },
  reinstall: { name: packageName, word: (program) => `install ${program} again` },
  upgrade: {
    name: /^(?:rsync|restic|rclone|\d+\.\d+\.\d+)$/,
    word: (program, version) =>
      `install ${program} ${version} or later from its own site into /usr/local/bin`,
  },
  startEngine: {
    name: /^(?:docker|podman|snap\.docker\.dockerd)\.service$/,
    word: (unit) => `systemctl start ${unit}`,
  },
  freePort: {
    name: /^\d{1,5}$/,
    word: (port) => `find it with ss -tulpn sport = ${port}, and stop it`,
  },
  inspectVolume: { name: volumeName, word: (volume) => `meshctl volume inspect ${volume}` },
  awaitUndo: {
    name: volumeName,
    word: (volume) =>
      `mount its disk if it has one, and wait; that node's log says what hinders it; otherwise see meshctl volume inspect ${volume}`,
  },
  mountDisk: {
    name: volumeName,
    word: (volume) =>
      `mount its disk, and the task starts by itself; otherwise see meshctl volume inspect ${volume}`,
  },
  listCopies: {
    name: volumeName,
    word: (volume) => `meshctl volume inspect ${volume} lists the others`,
  },
}

function remediesOf<Code extends string>(hints: Record<Code, string>): Record<Code, Remedy> {
  const entries = Object.keys(hints).map((code) => [code, { code }])
  return Object.fromEntries(entries) as Record<Code, Remedy>
}

export const hostRemedies: Record<keyof typeof hostHints, Remedy> = remediesOf(hostHints)
export const bindRemedies: Record<keyof typeof bindHints, Remedy> = remediesOf(bindHints)
export const dataRemedies: Record<keyof typeof dataHints, Remedy> = remediesOf(dataHints)
export const sessionRemedies: Record<keyof typeof sessionHints, Remedy> = remediesOf(sessionHints)

/** Returns a remedy that takes names, such as `namedRemedy('install', 'restic')`. */
export const namedRemedy = (code: NamedCode, ...names: string[]): Remedy => ({
  code,
  names,
})

/** Whether a remedy is that of a restore or a move whose undo has failed too. */
export const awaitsUndo = (remedy: Remedy | undefined): boolean => remedy?.code === 'awaitUndo'

const hintsByCode = new Map<string, string | NamedHint>(
  Object.entries({ ...hostHints, ...bindHints, ...dataHints, ...sessionHints, ...namedHints }),
)

/**
 * Returns the words of a remedy, adapted to its host. They are empty if there is no remedy, if its
 * code is unknown, or if its names are not valid.
 */
export function wordRemedy(remedy: Remedy | undefined): string {
  const { code = '', names = [], traits } = remedy ?? {}
  const hint = hintsByCode.get(code) ?? ''
  if (typeof hint === 'string') return adaptHint(hint, traits)

  const isValid = names.length >= hint.word.length && names.every((name) => hint.name.test(name))
  return isValid ? adaptHint(hint.word(...names), traits) : ''
}

/** Returns the fields of a `Fault` for a remedy: its code for other nodes, and its words for this one. */
export const advise = (remedy?: Remedy): { readonly remedy?: Remedy; readonly hint?: string } =>
  remedy === undefined ? {} : { remedy, hint: wordRemedy(remedy) }

/** The advice for a node whose daemon does not know yet whether it can run a task. */
export const awaitStartHint = 'wait until the node has started; if that takes minutes, see its log'

/** The advice for a worker whose managers may all be lost. A worker has no state to continue from. */
export const lostManagersHint =
  'only if all managers are lost for good, switch them off, and run `meshctl cluster recover` here; see "Two machines" in docs/operate/lost-machine.md'
