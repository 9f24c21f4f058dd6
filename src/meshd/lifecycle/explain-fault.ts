// Turns the errors that keep a node from running into three lines for the operator: error, why, try.

import { isIP } from 'node:net'
import {
  errorMessage,
  MeshError,
  type Fault,
  type FaultCode,
  type Problem,
} from '#mesh/base/mesh-error.ts'
import { ApiError } from '#api/server/api-error.ts'
import { invalidArgument } from '#api/server/swarm-errors.ts'
import { explainBindError } from '#model/bind-error.ts'
import { wordRemedy } from '#model/remedies.ts'

/**
 * The text for a fault: what failed, why, and what to try. The default of `why` is the fault's
 * `reason`.
 */
type Explanation = Problem & { readonly hint: string }

/** Returns a field of the fault as text. */
type FieldReader = (name: string) => string

const printToken = 'run `meshctl swarm join-token worker` (or manager) on a manager'

function joinRemedyOf(field: FieldReader): string {
  if (field('isStalled') === 'true') {
    return 'the port is open, but no handshake completes: check the load of the manager, and that the path has an MTU of at least 1280'
  }
  if (isIP(field('host')) !== 0 && /ENETUNREACH|EADDRNOTAVAIL|EAFNOSUPPORT/.test(field('reason'))) {
    return `this machine has no IPv${isIP(field('host'))} route to the manager; add one, or join at the manager's address in the other family, which --listen-addr must cover`
  }
  return `check that meshd is running there, that its --port (default 2377, or 2378 beside a Swarm) is ${field('port')}, and that no firewall blocks it; with ufw, run \`ufw allow from SUBNET to any app meshd\` on every node`
}

const explanations: { readonly [Code in FaultCode]?: (field: FieldReader) => Explanation } = {
  'ca/unavailable': () => ({
    what: 'cannot get a node certificate',
    hint: 'check that the cfssl server runs, and that the URL is its /api/v1/cfssl/sign',
  }),
  'config/invalid': () => ({
    what: 'invalid settings',
    hint: 'correct the flag, its MESHD_ variable or its key in the configuration file; `meshd up --help` lists them',
  }),
  'daemon/unsupported-system': () => ({
    what: 'meshd cannot run a node on this system',
    hint: 'use Linux, and the Node that comes with meshd; on other systems, only meshctl runs',
  }),
  'daemon/data-dir-in-use': (field) => ({
    what: 'another meshd is already running on this data directory',
    why: `a running process holds the lock in ${field('dataDir')}`,
    hint: 'stop it (its pid is in meshd.pid there), or use a different --data-dir',
  }),
  'daemon/version-skew': (field) => ({
    what: `meshd ${field('version')} cannot use this data directory`,
    why: `meshd ${field('written')} wrote it, and that is more than one minor release newer`,
    hint: `install meshd ${field('written')} again, or empty the directory and join the cluster again`,
  }),
  'daemon/data-dir-unusable': (field) => ({
    what: `cannot use the data directory ${field('dataDir')}`,
    hint: 'set --data-dir to a path that this user can write to, of at most 100 characters',
  }),
  'daemon/engine-missing': (field) => ({
    what: 'cannot reach the Docker engine',
    why: `${field('socket')}: ${field('reason')}`,
    hint: 'start Docker or set --docker-socket; to try meshd without Docker, run meshd dev',
  }),
  'daemon/engine-in-swarm': (field) => ({
    what: `cannot listen on port ${field('port')}`,
    why: "this machine's Docker engine is in a Swarm, and dockerd holds Swarm's ports",
    hint: 'start meshd beside the Swarm with --port 2378 --gossip-port 7947',
  }),
  'daemon/no-snapshot': () => ({
    what: 'cannot save a snapshot',
    hint: 'use the --data-dir of a manager, or `meshctl cluster recover` with a backup target',
  }),
  'daemon/port-taken': (field) => ({
    what: `cannot listen on ${field('address')} (${field('purpose')})`,
    hint: `stop the program that holds the port (\`ss -lntup\` shows it), or change ${
      field('purpose') === 'metrics'
        ? '--metrics-addr'
        : '--port, --gossip-port, --data-path-port or --listen-addr'
    }`,
  }),
  'daemon/removed': (field) => ({
    what: 'this node was removed from its cluster',
    why: `a manager reports that node ${field('node')} is no longer a member; its tasks were stopped`,
    hint: 'to become a member again, empty the data directory and start with --join',
  }),
  'dev/busy': (field) => ({
    what: 'the local cluster did not start in time',
    why: `this machine is busy, with a load of ${field('load')}; ${field('reason')}`,
    hint: 'repeat the command when the machine has less to do, or with --nodes 1',
  }),
  'dev/not-started': (field) => ({
    what: 'the local cluster did not start',
    why: `${field('reason')}; its log ends with:\n${field('logTail')}`,
    hint: 'check that nothing else uses ports 2377, 7946, 4789 and 8080 on 127.0.0.1; --verbose shows all logs',
  }),
  'ingress/not-started': (field) => ({
    what: 'the ingress process did not start',
    why:
      field('exit') === 'null' ? 'it did not respond in time' : `it exited with ${field('exit')}`,
    hint: 'look for its own error in the log above; if that is EACCES, let all users read the file, because the ingress does not run as root',
  }),
  'ingress/unknown-user': (field) => ({
    what: `the user ${field('user')} of --ingress-user does not exist`,
    why: 'the ingress process runs as that user',
    hint: `create it with \`useradd --system ${field('user')}\`, or name another one`,
  }),
  'join/bad-reply': () => ({
    what: 'the manager sent an invalid response to the join request',
    hint: 'check that both machines run the same version (`meshd --version`)',
  }),
  'join/clocks-differ': () => ({
    what: "this machine's clock and the manager's are too far apart",
    hint: 'correct the wrong clock (`timedatectl set-ntp true`), then join again',
  }),
  'join/member-elsewhere': (field) => ({
    what: 'this node is already a member of another cluster',
    why: `its data directory holds the identity of node ${field('node')}, and the token is not for that node's cluster`,
    hint: 'start without --join to stay in that cluster, or join with an empty --data-dir',
  }),
  'join/no-path': () => ({
    what: 'neither this node nor a manager can dial the other, so it could carry no traffic',
    hint: 'open these TCP ports of the manager, or restart the manager with an --advertise-addr that this machine can reach; then join again',
  }),
  'join/not-now': () => ({
    what: 'the cluster cannot admit a node right now',
    hint: 'join again later with the same token; a majority of the managers, and any external CA, must be running',
  }),
  'join/other-cluster': () => ({
    what: 'the token is for another cluster than the one at this address',
    why: "the token's digest does not match that cluster's CA; a CA rotation also invalidates tokens",
    hint: `${printToken}, and compare both the token and the address`,
  }),
  'join/refused': () => ({
    what: 'the manager refused the join',
    hint: `correct that and join again; for a valid token, ${printToken}`,
  }),
  'join/server-not-trusted': () => ({
    what: 'the server at this address cannot prove that it is a manager',
    hint: 'check the address, and that no proxy between the machines intercepts TLS',
  }),
  'join/token-malformed': () => ({
    what: 'the join token is malformed',
    hint: `${printToken}, and copy the whole token`,
  }),
  'join/unreachable': (field) => ({
    what: 'cannot reach the manager',
    hint: joinRemedyOf(field),
  }),
  'membership/identity-in-use': (field) => ({
    what: `node ${field('node')} is already running on another machine`,
    why: `a process at ${field('at')} has the same identity, so one data directory is a copy of the other`,
    hint: 'stop the other node, or empty this data directory and start with --join',
  }),
  'recovery/no-state': () => ({
    what: 'there is no cluster state to recover on this node',
    why: "the data directory does not hold a manager's Raft log",
    hint: 'use --force-new-cluster on a surviving manager, or run `meshctl cluster snapshot restore` on a new cluster',
  }),
  'recovery/not-a-manager': () => ({
    what: 'a worker cannot recover the cluster',
    why: 'only managers hold the cluster state',
    hint: 'use --force-new-cluster on a surviving manager',
  }),
  'recovery/too-often': () => ({
    what: 'this node cannot be recovered as a manager again',
    why: 'each recovery needs a new Raft id, and this node has used all of its ids',
    hint: 'recover on another manager, or restore a snapshot on a new cluster',
  }),
  'storage/corrupt': (field) => ({
    what: "this node's data directory is damaged",
    why: `${field('path')}: ${field('what')}`,
    hint: 'restore the file, or remove this node, empty its data directory and join again',
  }),
  'storage/io': (field) => ({
    what: `cannot ${field('operation')} ${field('path')} in the data directory`,
    hint: 'check that the disk has free space (ENOSPC) and that this user can write to it (EACCES); for other errors, see `dmesg`',
  }),
  'storage/key-missing': (field) => ({
    what: "the key that decrypts this node's data is missing",
    why: `there is no ${field('path')} in the data directory`,
    hint: field('hint'),
  }),
  'storage/newer-format': (field) => ({
    what: 'this version of meshd cannot read the Raft log',
    why: `${field('path')} was written by a newer version`,
    hint: 'start the version that last ran on this node, or a newer one',
  }),
  'storage/sync-failed': () => ({
    what: 'fsync failed, so recent writes may not be on the disk',
    hint: 'check the disk, then start meshd again; it continues from what the disk really holds',
  }),
  'storage/wrong-key': (field) => ({
    what: 'cannot decrypt the Raft log',
    why: `${field('path')} was encrypted with a different storage.key`,
    hint: 'restore the storage.key that belongs to this log; or remove this node, empty its data directory and join again',
  }),
  'transport/cannot-listen': (field) => ({
    what: `cannot listen on ${field('host')}:${field('port')}/${field('protocol')}`,
    hint: field('reason').includes('EADDRNOTAVAIL')
      ? missingAddressRemedy('--listen-addr')
      : 'stop the program that holds the port (`ss -lntup` shows it), or change --port, --gossip-port, --data-path-port or --listen-addr',
  }),
}

/**
 * Formats an error for the operator. A fault with a known code gives three lines (`error:`, `why:`,
 * `try:`); any other error gives one line with its message.
 */
export function explainFault(cause: unknown): string {
  const explanation = explanationOf(cause)
  if (explanation === null) return `error: ${errorMessage(cause)}`
  const { what, why, hint } = explanation
  return `error: ${what}\n  why: ${why}\n  try: ${hint}`
}

/** Faults that the request itself causes. The others may pass, and get status 503. */
const requestFaults: readonly FaultCode[] = [
  'config/invalid',
  'join/refused',
  'join/other-cluster',
  'join/token-malformed',
]

/** Converts a fault with a known code to an API error. Any other error is returned as it is. */
export function explainToClient(cause: unknown): unknown {
  const explanation = explanationOf(cause)
  if (explanation === null || !(cause instanceof MeshError)) return cause
  const { code } = cause.fault
  const { what, why } = explanation
  const hint = code === 'config/invalid' ? undefined : explanation.hint
  const status = requestFaults.includes(code) ? 400 : 503
  const isWrongToken = code === 'join/refused' && cause.fault['isWrongToken'] === true
  return new ApiError({ status, code, what, why, hint }).asInSwarm(
    isWrongToken ? invalidArgument('A valid join token is necessary to join this cluster') : null,
  )
}

/** Returns the three parts of the text for a fault, or null if it has no known code. */
export function explanationOf(cause: unknown): Record<keyof Problem, string> | null {
  if (!(cause instanceof MeshError)) return null
  const { fault } = cause
  const found = explanations[fault.code]?.((name) => asText(fault[name]))
  if (found === undefined) return null
  const { what, why = asText(fault.reason), hint } = found
  return { what, why, hint: fault.hint ?? bindRemedyOf(fault) ?? hint }
}

/** Returns the errno-specific remedy for a failed bind, or null if the fault's general one applies. */
function bindRemedyOf(fault: Fault): string | null {
  if (fault.code !== 'transport/cannot-listen' && fault.code !== 'daemon/port-taken') return null
  const code = /\b(?:listen|bind) (E[A-Z]+)\b/.exec(fault.reason ?? '')?.[1]
  if (code === undefined || code === 'EADDRINUSE') return null
  if (code === 'EADDRNOTAVAIL') {
    return missingAddressRemedy(fault['purpose'] === 'metrics' ? '--metrics-addr' : '--listen-addr')
  }
  const port = Number(fault['port'] ?? asText(fault['address']).split(':').at(-1))
  return wordRemedy(explainBindError(code, { host: asText(fault['host']), port }).remedy)
}

const missingAddressRemedy = (flag: string): string =>
  `this machine does not have that address; use another ${flag}, or 0.0.0.0 for all addresses`

function asText(value: unknown): string {
  if (typeof value === 'string') return value
  return value === undefined ? 'unknown' : JSON.stringify(value)
}
