// Inspects a machine and installs the Debian package there, through the user's own `ssh`.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { quote } from '#mesh/base/mesh-error.ts'
import { parseDaemonAddress, type SshAddress } from '../../api-client/daemon-address.ts'
import { MeshClient } from '../../api-client/mesh-client.ts'
import { sshArguments } from '../../api-client/ssh-tunnel.ts'
import { CommandError, exitCodes, invalidValue } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import type { MachineFacts } from './node-plan.ts'

const maxOutputLength = 8192
/** The exit code of ssh's own failures (ssh(1)). */
const sshFailure = 255

const loginScript = `echo "user=$(id -un)"; echo "groups=$(id -Gn)"
echo "address=$(echo "$SSH_CONNECTION" | cut -d" " -f3)"
if [ "$(id -u)" = 0 ]; then echo sudo=root; elif ! command -v sudo; then echo sudo=missing
elif sudo -kn true; then echo sudo=free; else echo sudo=password; fi`

const factsScript = `echo "boot=$(cat /proc/sys/kernel/random/boot_id)"
[ ! -d /run/systemd/system ] || echo "architecture=$(dpkg --print-architecture)"
echo "package=$(dpkg-query -Wf '\${db:Status-Status}' meshd)"
[ ! -S /run/meshd.sock ] || echo socket=yes
echo "free=$(df -B1 --output=avail /usr/lib /var/lib /var/tmp | sed 1d | sort -n | sed 1q)"
timeout 20 docker -H unix:///run/docker.sock info -f 'swarm={{.Swarm.LocalNodeState}}
containers={{.Containers}}' || true`

/**
 * Returns the shell script that installs a package of `bytes` from standard input. apt writes to a
 * file, so that a lost connection does not end dpkg halfway. The recommended packages are named,
 * because apt would add an engine beside an engine that is no package.
 */
const installScript = (bytes: number): string => `
dir=$(mktemp -dp /var/tmp); trap 'rm -rf "$dir"' EXIT; chmod 755 "$dir"; cd "$dir"
cat >meshd.deb; [ "$(wc -c <meshd.deb)" = ${bytes} ]
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
add() {
  apt-get -qqy --no-remove -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold install "$@" >log 2>&1 ||
    { grep -E '^E:|Depends:|No space' log || cat log; exit 1; } >&2
}
missing=
if ! command -v meshd; then
  apt-get -qq update >log 2>&1 || true
  command -v dockerd || [ -S /run/docker.sock ] || add docker.io
  for name in rsync restic rclone logrotate; do command -v $name || missing="$missing $name"; done
fi
add --no-install-recommends ./meshd.deb $missing`

const shellCommand = (script: string): string => `sh -ec '${script.replaceAll("'", "'\\''")}'`

/** Reads the `key=value` lines, and ignores whatever else the login prints. */
const parseFields = (output: string): Partial<Record<string, string>> =>
  Object.fromEntries(output.split('\n').map((line) => line.split('=', 2) as [string, string]))

/** A machine on which the user is root or may use sudo. Its methods throw `CommandError`. */
export class SshMachine implements Disposable {
  /** `[USER@]HOST[:PORT]`, as the user wrote it. */
  readonly name: string
  /** The API client for the machine's daemon. It connects on the first call. */
  readonly client: MeshClient
  readonly #address: SshAddress
  readonly #io: CliIo
  #login: ReturnType<typeof parseFields> = {}
  #passwordLine = ''

  constructor(name: string, io: CliIo) {
    const address = name.includes('/') ? null : parseDaemonAddress(`ssh://${name}`)
    if (address?.kind !== 'ssh') {
      throw invalidValue('machine', name, 'write it as [USER@]HOST[:PORT]')
    }
    this.name = name
    this.client = new MeshClient(address)
    this.#address = address
    this.#io = io
  }

  /** Prints a line of progress. */
  report(text: string): void {
    this.#io.out(`${this.name}: ${text}\n`)
  }

  /**
   * Logs in and collects the machine's facts. It asks for sudo's password if that is needed, and
   * changes nothing.
   */
  async inspect(): Promise<MachineFacts> {
    this.#login = parseFields(await this.run('log in', shellCommand(loginScript)))
    if (this.#login['sudo'] === 'password') {
      this.#passwordLine = `${await this.#io.readSecret(`sudo password of ${this.name}: `)}\n`
    }
    const fields = parseFields(await this.#runAsRoot('become root', factsScript))
    return {
      bootId: fields['boot'] ?? this.name,
      address: this.#login['address'] ?? '',
      architecture: fields['architecture'] || null,
      freeBytes: Number(fields['free']),
      hasDaemon: fields['package'] === 'installed' || 'socket' in fields,
      hasPackage: Boolean(fields['package']),
      isInSwarm: /^(active|pending|locked|error)$/.test(fields['swarm'] ?? ''),
      hasContainers: Number(fields['containers']) > 0,
    }
  }

  /** Copies and installs a package, which starts or restarts the daemon. */
  async install(path: string): Promise<void> {
    const content = await readFile(path)
    await this.#runAsRoot('install meshd', installScript(content.length), content)
  }

  /** Lets the login open the daemon's socket, which `client` needs. */
  async grantAccess(): Promise<void> {
    const { sudo, user, groups = '' } = this.#login
    if (sudo === 'root' || groups.split(' ').includes('meshd')) return
    this.report(`adding ${user} to the group meshd, which has the power of root`)
    await this.#runAsRoot('change the groups', 'usermod -aG meshd "$SUDO_USER"')
  }

  /** Runs a command as the login, and returns the end of its output. `purpose` follows "cannot" in an error. */
  async run(purpose: string, command: string, input?: Buffer): Promise<string> {
    const child = spawn('ssh', ['-C', ...sshArguments(this.#address), command])
    const output = { stdout: '', stderr: '' }
    for (const name of ['stdout', 'stderr'] as const) {
      child[name].setEncoding('utf8').on('data', (chunk: string) => {
        output[name] = (output[name] + chunk).slice(-maxOutputLength)
      })
    }
    child.stdin.on('error', () => {}).end(input)

    const [code] = await once(child, 'close').catch(() => {
      throw new CommandError(exitCodes.error, { what: 'cannot run ssh', hint: 'install OpenSSH' })
    })
    if (code === 0) return output.stdout

    const lastLines = output.stderr.trim().split(/\r?\n/).slice(-4).join(' ')
    const remedy = code === sshFailure ? `make \`ssh ssh://${this.name}\` work` : 'correct that'
    throw new CommandError(code === sshFailure ? exitCodes.unreachable : exitCodes.error, {
      what: `${this.name}: cannot ${purpose}`,
      why: lastLines === '' ? `ssh ended with status ${code}` : quote(lastLines),
      hint: `${remedy}, and repeat this command`,
    })
  }

  [Symbol.dispose](): void {
    this.client[Symbol.dispose]()
  }

  /**
   * Runs a shell script as root, through sudo if needed, and returns the end of its output. With
   * `-k`, sudo always reads the password's line, so that line never reaches the script.
   */
  #runAsRoot(purpose: string, script: string, input: Buffer = Buffer.alloc(0)): Promise<string> {
    const sudo = this.#passwordLine === '' ? 'sudo -n ' : 'sudo -kSp "" '
    const command = (this.#login['sudo'] === 'root' ? '' : sudo) + shellCommand(script)
    return this.run(purpose, command, Buffer.concat([Buffer.from(this.#passwordLine), input]))
  }
}
