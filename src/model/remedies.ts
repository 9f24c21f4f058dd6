// The closed list of the remedies that an error in a node's record or response can lead to.
//
// A node stores an error and its remedy as one text of `withRemedy`. But a worker can write any text,
// and an error may end with the output of a task, an engine or another program. So the reader
// (`node-errors.ts`) never copies a hint: an error can only select an entry of this list, and the
// reader supplies each name in the entry. A remedy that is not listed stays inside the quotation.
// Nodes of other versions write the same words, so do not reword an entry.

/** The hints that an error about a node's engine, networks, ports or ingress can select. */
export const hostRemedies = {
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
export const bindRemedies = {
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

/** The hints that an error of a backup, a restore or a move can select. */
export const dataRemedies = {
  seeDoctor: 'see `meshctl doctor`',
  stopContainer: 'stop it',
  removeVolume: 'remove it there',
  shortenPath: 'remove or shorten it',
  mountWritable: 'mount it writable',
  createSource: 'create it, or mount its disk',
  createFolder: 'create it; or use --as',
  emptyFolder: 'stop the service, and move the files away; or use --as',
  includeParent: 'mount the folder that holds it, or take it out of mesh.backup.include',
  exclude: 'take it out of mesh.backup.include',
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
  readAllInput: 'it runs with pipefail, so each command of a pipe must read all of its input',
  writeToStdout: 'make it write to standard output',
} as const

/** The hints for a failed command in a task, and for a failed connection to a task. */
export const sessionRemedies = {
  runDoctor: 'run `meshctl doctor`',
  listTasks: 'see the state of the tasks with `meshctl service ps`',
  addConsole:
    'for one-off commands, use `meshctl exec` in a console service that runs `sleep infinity`',
  allowCommands: 'npm start -- --allow-host-commands, or meshd up --host-commands allow',
  omitTerminal: 'leave out -t',
  omitUser: 'leave out -u',
} as const

type VolumeRemedy = 'inspect' | 'listCopies' | 'awaitUndo' | 'mountDisk'

/**
 * Returns the hints for problems with the data of the volume `name`. None names a restore, because a
 * node does not know whether other replicas have newer data. `volume inspect` shows that advice.
 */
export function volumeRemedies(name: string): Record<VolumeRemedy, string> {
  const inspect = `meshctl volume inspect ${name}`
  return {
    inspect,
    listCopies: `${inspect} lists the others`,
    awaitUndo: `mount its disk if it has one, and wait; that node's log says what hinders it; otherwise see ${inspect}`,
    mountDisk: `mount its disk, and the task starts by itself; otherwise see ${inspect}`,
  }
}

/** Returns the hint for a backup that cannot be read, given its id and its folder on the target. */
export const unreadableRemedy = (folder: string, id: string): string =>
  `if that lasts, check the target's disk, and delete its file ${folder}/snapshots/${id}*, which prevents pruning`

/** The advice for a node whose daemon does not know yet whether it can run a task. */
export const awaitStartHint = 'wait until the node has started; if that takes minutes, see its log'

/** The advice for a worker whose managers may all be lost. A worker has no state to continue from. */
export const lostManagersHint =
  'only if all managers are lost for good, run `meshctl swarm leave --force`, `meshctl swarm init` and `meshctl cluster recover` here; see "All managers are lost" in docs/data/backup.md'
