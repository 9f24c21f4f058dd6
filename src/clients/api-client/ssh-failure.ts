// Turns the messages of OpenSSH and sudo into advice.
import { quote } from '#mesh/base/mesh-error.ts'
import type { SshAddress } from './daemon-address.ts'

/** Why a connection failed, and what to try. */
export interface ConnectionProblem {
  readonly reason: string
  readonly hint: string
}

export const missingSsh: ConnectionProblem = { reason: 'cannot run ssh', hint: 'install OpenSSH' }

/** Matches what ssh prints when it goes on with a login of its own. */
const sharingNotice = /^(?:mux_client_request_session: |ControlSocket .* already exists)/

const hintsFor = (ssh: string): (readonly [RegExp, string])[] => [
  [/Could not resolve hostname/, "check the machine's name, or use its IP address"],
  [
    /port \d+: Connection refused/,
    'check that sshd listens on that port, or write HOST:PORT; after many logins, `ufw limit` refuses for 30 s, and fail2ban for longer',
  ],
  [
    /port \d+:? .*(?:timed out|No route to host|Network is unreachable)/,
    'check the address, that the machine is up, and that its firewall admits SSH from here',
  ],
  [
    /HOST IDENTIFICATION HAS CHANGED/,
    'only if the machine was installed anew, remove its former key with `ssh-keygen -R HOST`',
  ],
  [/Host key verification failed/, `run ${ssh} once, and check and accept the machine's key`],
  [/UNPROTECTED PRIVATE KEY/, 'make your key private with `chmod 600 KEY`'],
  [
    /Too many authentication failures/,
    'name the key with IdentityFile and `IdentitiesOnly yes` in ~/.ssh/config',
  ],
  [
    /Permission denied \(/,
    'check the user in USER@HOST, and load its key with `ssh-add KEY`, or name it with IdentityFile in ~/.ssh/config',
  ],
  [/by UNKNOWN port/, `check the jump host, which must allow forwarding; ${ssh} shows its error`],
  [
    /open failed|Session open refused/,
    "set MaxSessions in the machine's sshd_config to at least 1",
  ],
  [
    /must have a tty/,
    'turn off `requiretty` with `Defaults:USER !requiretty` in sudoers, or log in as root',
  ],
  [
    /incorrect password|no password was provided|sudo.*Authentication failed/,
    "enter the login's own password",
  ],
  [/sudo: .*not found|not in the sudoers|not allowed to/, 'log in as root, or give the login sudo'],
]

/** Explains why a session has ended, from its standard error and its exit code. */
export function explainSshFailure(
  { destination, port }: SshAddress,
  stderr: string,
  code: number | null,
  otherHint?: string,
): ConnectionProblem {
  const ssh = `\`ssh ${port === undefined ? '' : `-p ${port} `}${destination}\``
  const lines = stderr.split(/[\r\n]+/).filter((line) => line !== '' && !sharingNotice.test(line))
  const known = hintsFor(ssh).find(([pattern]) => lines.some((line) => pattern.test(line)))
  const portHint =
    Number(port) === 2377
      ? "2377 is the cluster's port; give the machine's SSH login, such as root@HOST"
      : undefined
  return {
    reason: lines.length > 0 ? quote(lines.slice(-4).join(' ')) : `ssh ended with status ${code}`,
    hint: portHint ?? known?.[1] ?? otherHint ?? `check that ${ssh} gives a shell`,
  }
}
