import { spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { SshAddress } from './daemon-address.ts'

/** A local unix socket that leads to a remote one. */
export interface SshTunnel extends Disposable {
  readonly socketPath: string
  /** The last line of ssh's standard error. */
  lastError(): string
  /** Whether the ssh process has exited. */
  hasEnded(): boolean
}

const readyMarker = 'meshctl-tunnel-ready'
const maxOutputLength = 4096

/**
 * Returns the arguments of ssh up to the remote command. Connection sharing is off, because a
 * shared connection would keep the login's former groups.
 */
export const sshArguments = ({ destination, port }: SshAddress): string[] => [
  '-T',
  '-oConnectTimeout=10',
  '-oServerAliveInterval=10',
  '-oControlPath=none',
  '-oRemoteCommand=none',
  ...(port === undefined ? [] : ['-p', String(port)]),
  '--',
  destination,
]

/**
 * Starts the user's own `ssh`, so that its configuration, agent and prompts apply. All requests share
 * one SSH connection, and the remote machine needs no program but a shell. The remote command reads
 * standard input, so ssh ends with this process, however that ends.
 *
 * @throws Error with ssh's message if it cannot connect or log in.
 */
export function openSshTunnel(address: SshAddress): Promise<SshTunnel> {
  const directory = mkdtempSync(join(tmpdir(), 'meshctl-ssh-'))
  const socketPath = join(directory, 'sock')
  const child = spawn('ssh', [
    `-L${socketPath}:${address.path}`,
    // Another login may hold the port of a `LocalForward` in the user's configuration.
    '-oExitOnForwardFailure=no',
    ...sshArguments(address),
    `echo ${readyMarker}; exec cat >/dev/null`,
  ])

  let output = ''
  let errors = ''
  const tunnel: SshTunnel = {
    socketPath,
    lastError: () => errors.trim().split('\n').at(-1) ?? '',
    hasEnded: () => child.exitCode !== null || child.signalCode !== null,
    [Symbol.dispose]() {
      child.kill()
      for (const stream of [child.stdin, child.stdout, child.stderr]) stream.destroy()
      rmSync(directory, { recursive: true, force: true })
    },
  }

  // The tunnel is up once the remote command has printed the marker.
  return new Promise((resolve, reject) => {
    const fail = (reason: string): void => {
      tunnel[Symbol.dispose]()
      reject(new Error(reason))
    }

    child.stderr.on(
      'data',
      (chunk) => (errors = `${errors}${String(chunk)}`.slice(-maxOutputLength)),
    )
    child.stdout.on('data', (chunk) => {
      output = `${output}${String(chunk)}`.slice(-maxOutputLength)
      if (output.includes(readyMarker)) resolve(tunnel)
    })
    child.once('error', (error) => fail(`cannot run ssh: ${error.message}`))
    child.once('close', (code) => fail(tunnel.lastError() || `ssh ended with status ${code}`))
  })
}
