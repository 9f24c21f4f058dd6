// Inspects a machine and installs the Debian package there, through the user's own `ssh`.
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type { HostPort } from '#mesh/base/host-port.ts'
import { productVersion, type ReleaseSource } from '#platform/runtime/paths.ts'
import { parseDaemonAddress, type SshAddress } from '../../api-client/daemon-address.ts'
import { MeshClient } from '../../api-client/mesh-client.ts'
import { prepareSsh, renewLogin, shellCommand } from '../../api-client/ssh-connection.ts'
import { explainSshFailure, missingSsh } from '../../api-client/ssh-failure.ts'
import { CommandError, exitCodes, invalidValue } from '../session/command-error.ts'
import { addressesOf } from '../session/connection.ts'
import { downloadFailure, downloadHintOf, downloadScript } from './apt-source.ts'
import type { HeartbeatIo } from './heartbeat.ts'
import {
  featureByPackage,
  installScript,
  receiveScript,
  unavailableHintOf,
} from './install-script.ts'
import type { MachineConnector, MachineLogin } from './machine.ts'
import type { MachineFacts } from './node-plan.ts'

const maxOutputLength = 8192
/** The exit code of ssh's own failures (ssh(1)). */
const sshFailure = 255

const loginScript = `echo "user=$(id -un)"; echo "groups=$(id -Gn)"
echo "address=$(echo "$SSH_CONNECTION" | cut -d" " -f3)"
if [ "$(id -u)" = 0 ]; then echo sudo=root; elif ! command -v sudo; then echo sudo=missing
elif sudo -kn true; then echo sudo=free; else echo sudo=password; fi`

const factsScript = `echo "boot=$(cat /proc/sys/kernel/random/boot_id)"; echo "hostname=$(uname -n)"
[ ! -d /run/systemd/system ] || echo "architecture=$(dpkg --print-architecture)"
echo "package=$(dpkg-query -Wf '\${db:Status-Status}' meshd)"
[ ! -S /run/meshd.sock ] || echo socket=yes
echo "free=$(df -B1 --output=avail /usr/lib /var/lib /var/tmp | sed 1d | sort -n | sed 1q)"`

/** Connects to host `$1` and port `$2`. bash exits with 1 if that fails, and timeout(1) with 124. */
const dialScript = `said=$(LC_ALL=C timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$1" "$2" 2>&1) ||
  case $?:$said in 1:*refused*) echo; echo dial=refused ;; 1:* | 124:*) echo; echo dial=unanswered ;; esac`

const routeScript = 'PATH=$PATH:/usr/sbin:/sbin ip route get "$1" || true'

const purgeScript = `log=$(mktemp); trap 'rm -f "$log"' EXIT
DEBIAN_FRONTEND=noninteractive apt-get -qqy -o DPkg::Lock::Timeout=300 purge meshd >"$log" 2>&1 ||
  { cat "$log" >&2; exit 1; }`

/** Reads the `key=value` lines, and ignores whatever else the login prints. */
const parseFields = (output: string): Partial<Record<string, string>> =>
  Object.fromEntries(output.split('\n').map((line) => line.split('=', 2) as [string, string]))

/** Connects to real machines. */
export const sshConnector: MachineConnector = {
  openLogin: (name, io) => new SshMachine(name, io),
  openCluster: (context) => new MeshClient(...addressesOf(context)),
}

class SshMachine implements MachineLogin {
  readonly name: string
  readonly client: MeshClient
  readonly #address: SshAddress
  readonly #io: HeartbeatIo
  #login: ReturnType<typeof parseFields> = {}
  #passwordLine = ''
  #hasAccess = false

  constructor(name: string, io: HeartbeatIo) {
    const address = name.includes('/') ? null : parseDaemonAddress(`ssh://${name}`)
    if (address?.kind !== 'ssh') {
      throw invalidValue('machine', name, 'write it as [USER@]HOST[:PORT]')
    }
    this.name = name
    this.client = new MeshClient(address)
    this.#address = address
    this.#io = io
  }

  report(text: string): void {
    this.#io.out(`${this.name}: ${text}\n`)
  }

  async inspect(): Promise<MachineFacts> {
    this.report('logging in')
    const logIn = () => this.#run('log in', shellCommand(loginScript))
    // On a terminal, ssh may ask about the host's key or for a password.
    this.#login = parseFields(await (this.#io.isTerminal ? this.#io.whileAsking(logIn) : logIn()))
    this.#hasAccess =
      this.#login['sudo'] === 'root' || (this.#login['groups'] ?? '').split(' ').includes('meshd')

    if (this.#login['sudo'] === 'password') this.#passwordLine = `${await this.#readPassword()}\n`
    const fields = parseFields(await this.#runAsRoot('become root', factsScript))
    return {
      bootId: fields['boot'] ?? this.name,
      hostname: fields['hostname'] ?? '',
      address: this.#login['address'] ?? '',
      architecture: fields['architecture'] || null,
      freeBytes: Number(fields['free']),
      hasDaemon: fields['package'] === 'installed' || 'socket' in fields,
      hasPackage: Boolean(fields['package']),
    }
  }

  async testPort({ host, port }: HostPort): ReturnType<MachineLogin['testPort']> {
    const output = await this.#run('test a port', shellCommand(dialScript, host, String(port)))
    const { dial } = parseFields(output)
    return dial === 'refused' || dial === 'unanswered' ? dial : null
  }

  async sourceAddressFor(host: string): Promise<string | null> {
    const output = await this.#run('look up a route', shellCommand(routeScript, host))
    return / src (\S+)/.exec(output)?.[1] ?? null
  }

  async install(source: string | ReleaseSource): Promise<void> {
    const output = await (typeof source === 'string'
      ? this.#installFile(source)
      : this.#installRelease(source))

    const unavailable = parseFields(output)['unavailable']?.split(' ') ?? []
    for (const [name, feature] of Object.entries(featureByPackage)) {
      if (!unavailable.includes(name)) continue
      this.#io.err(
        `warning: ${this.name}: apt cannot install ${name}, which ${feature} need; ${unavailableHintOf(name)}\n`,
      )
    }
  }

  async uninstall(): Promise<void> {
    await this.#runAsRoot('purge meshd', purgeScript)
    // The login still has the id of the deleted group.
    if (this.#login['sudo'] !== 'root') await renewLogin(this.#address)
  }

  openPrivilegedClient(): MeshClient {
    return new MeshClient(this.#hasAccess ? this.#address : { ...this.#address, sudo: this.#sudo })
  }

  async grantAccess(): Promise<void> {
    if (this.#hasAccess) return
    this.report(`adding ${this.#login['user']} to the group meshd, which has the power of root`)
    await this.#runAsRoot('change the groups', 'usermod -aG meshd "$SUDO_USER"')
    await renewLogin(this.#address)
    this.#hasAccess = true
  }

  async #installFile(path: string): Promise<string> {
    const content = await readFile(path)
    const compressed = await promisify(gzip)(content, { level: 1, chunkSize: 2 ** 20 })
    return this.#runAsRoot(
      'install meshd',
      installScript(receiveScript(content.length)),
      compressed,
    )
  }

  #installRelease(source: ReleaseSource): Promise<string> {
    const script = installScript(downloadScript(source, productVersion))
    return this.#runAsRoot(`install meshd from ${source.url}`, script)
  }

  async #readPassword(): Promise<string> {
    const password = await this.#io.readSecret(`sudo password of ${this.name}: `)
    if (password !== '') return password
    throw new CommandError(exitCodes.error, {
      what: `${this.name}: cannot become root`,
      why: 'sudo needs a password, and none was entered',
      hint: 'run this command in a terminal, or pass the password on standard input; or log in as root',
    })
  }

  /** Runs a command as the login, and returns the end of its output. `purpose` follows "cannot" in an error. */
  async #run(purpose: string, command: string, input?: Buffer): Promise<string> {
    const child = (await prepareSsh(this.#address))(command)
    const output = { stdout: '', stderr: '' }
    for (const name of ['stdout', 'stderr'] as const) {
      child[name].setEncoding('utf8').on('data', (chunk: string) => {
        output[name] = (output[name] + chunk).slice(-maxOutputLength)
      })
    }
    child.stdin.on('error', () => {}).end(input)

    const [code] = await once(child, 'close').catch(() => {
      throw new CommandError(exitCodes.error, { what: missingSsh.reason, hint: missingSsh.hint })
    })
    if (code === 0) return output.stdout

    const otherHint = code === sshFailure ? undefined : 'correct that'
    const { reason, hint } = explainSshFailure(this.#address, output.stderr, code, otherHint)
    throw new CommandError(code === sshFailure ? exitCodes.unreachable : exitCodes.error, {
      what: `${this.name}: cannot ${purpose}`,
      why: reason,
      hint:
        code === downloadFailure
          ? downloadHintOf(output.stderr)
          : `${hint}; then repeat this command`,
    })
  }

  [Symbol.dispose](): void {
    this.client[Symbol.dispose]()
  }

  /** How a command becomes root. With `-k`, sudo always reads the password, so the command never gets it. */
  get #sudo(): { prefix: string; input: string } {
    const prefix = this.#passwordLine === '' ? 'sudo -n ' : 'sudo -kSp "" '
    return { prefix: this.#login['sudo'] === 'root' ? '' : prefix, input: this.#passwordLine }
  }

  /** Runs a shell script as root, and returns the end of its output. */
  #runAsRoot(purpose: string, script: string, data: Buffer = Buffer.alloc(0)): Promise<string> {
    const { prefix, input } = this.#sudo
    return this.#run(
      purpose,
      prefix + shellCommand(script),
      Buffer.concat([Buffer.from(input), data]),
    )
  }
}
