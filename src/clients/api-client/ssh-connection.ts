// Runs the user's own `ssh`, so that its configuration, agent and prompts apply. All sessions to a
// machine share one login, also those of later commands (`ControlMaster` in ssh_config(5)).
import { execFile, spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { createHash } from 'node:crypto'
import { lstatSync, mkdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { orNull } from '#mesh/base/mesh-error.ts'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import type { SshAddress } from './daemon-address.ts'

/** How long an unused connection stays. `ufw limit` counts the logins of 30 s. */
const idleSeconds = 60
const localTimeoutMs = 5000
/** Matches a folder that needs no quoting for ssh, and leaves room in a socket's path of 104 bytes. */
const usableFolder = /^\/[\w./-]{1,64}$/

const argumentsOf = ({ destination, port }: SshAddress): string[] => [
  '-T',
  '-oConnectTimeout=10',
  '-oServerAliveInterval=10',
  '-oRemoteCommand=none',
  // The shared connection would otherwise hold the ports of the user's `LocalForward`.
  '-oClearAllForwardings=yes',
  ...(port === undefined ? [] : ['-p', String(port)]),
  '--',
  destination,
]

/** Runs an ssh that does not connect, and returns its output. A failure gives an empty string. */
const runLocally = (options: readonly string[], address: SshAddress): Promise<string> =>
  promisify(execFile)('ssh', [...options, ...argumentsOf(address)], {
    timeout: localTimeoutMs,
  }).then(
    ({ stdout }) => stdout,
    () => '',
  )

/** Returns the settings that ssh has for a machine, as lines of `name value`. Empty if ssh fails. */
export const readSshConfig = (address: SshAddress): Promise<string> => runLocally(['-G'], address)

/** Creates a folder if it is missing, and returns whether only this user has access to it. */
function claimFolder(path: string): boolean {
  orNull(() => mkdirSync(path, { mode: 0o700 }))
  const stats = orNull(() => lstatSync(path))
  if (stats === null) return false
  return stats.isDirectory() && stats.uid === process.geteuid?.() && (stats.mode & 0o077) === 0
}

/**
 * Returns the path of a machine's control socket, or `none` if there is no private folder. ssh does
 * not check who listens there, and that process gets all requests and sudo's password.
 */
async function controlPathOf(address: SshAddress): Promise<string> {
  const { XDG_RUNTIME_DIR, SSH_AUTH_SOCK = '' } = process.env
  const folder = [XDG_RUNTIME_DIR ?? '', tmpdir(), '/tmp']
    .map((parent) => join(parent, `meshctl-${process.geteuid?.()}`))
    .find((path) => usableFolder.test(path) && claimFolder(path))
  const config = await readSshConfig(address)
  if (folder === undefined || config === '') return 'none'

  // ssh's own `%C` can be equal for two machines with one address behind different jump hosts.
  const hash = createHash('sha256').update(config).update(SSH_AUTH_SOCK).digest('hex')
  return join(folder, hash.slice(0, 16))
}

/**
 * Returns a function that starts a command on a machine. ssh logs in if there is no shared connection,
 * or if that connection has reached sshd's `MaxSessions`.
 */
export async function prepareSsh(
  address: SshAddress,
): Promise<(command: string) => ChildProcessWithoutNullStreams> {
  const path = await controlPathOf(address)
  const sharing = ['-oControlMaster=auto', `-oControlPersist=${idleSeconds}`, '-S', path]
  return (command) => spawn('ssh', [...sharing, ...argumentsOf(address), command])
}

/** Makes the next session log in again, which gives it the user's current groups. Open sessions go on. */
export async function renewLogin(address: SshAddress): Promise<void> {
  await runLocally(['-O', 'stop', '-S', await controlPathOf(address)], address)
}

/** Returns the command that runs `script` in `sh`, whichever shell the login has. */
export const shellCommand = (script: string, ...args: readonly string[]): string =>
  `sh -ec ${[script, 'sh', ...args].map(quoteShellWord).join(' ')}`
