import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import which from 'which'
import { runProgram } from '../daemon.ts'
import { endProcess } from './docker-engine.ts'
import { eventually } from '../eventually.ts'
import type { LanHost } from '../namespaces.ts'

/** Where the test registries run and store their files. */
export interface RegistriesOptions {
  readonly on: LanHost
  readonly address: string
  /** Holds the images, the configuration files and the docker CLI's credentials. */
  readonly dir: string
}

/** No ordinary word, because tests search logs for it. */
const password = 'k7Qm2-pull-Vx9'
const user = 'mesh'
/** The bcrypt hash of the password. */
const hash = '$2b$05$xThVn/xYeDRB402yjiKMq.94wdj3uaCYWeftQ0huohzMtAkddTIxu'

/** Image registries without TLS on one host of a `Lan`, each with a different behaviour. */
export class Registries implements AsyncDisposable {
  readonly open: Registry
  /** Scenarios stop and restart this one. */
  readonly fragile: Registry
  /** Requires a login for every request. */
  readonly authenticated: Registry
  /** Accepts connections and never responds. */
  readonly silent: Registry
  readonly password = password
  /** A docker configuration directory with the credentials for `authenticated`. */
  readonly clientConfigDir: string

  constructor({ on, address, dir }: RegistriesOptions) {
    const at = (port: number, needsLogin = false): Registry => {
      const config = join(dir, `${port}.yml`)
      const account = needsLogin ? join(dir, 'accounts') : null
      const argv = ['docker-registry', 'serve', config]
      const registry = new Registry(`${address}:${port}`, [...on.prefix, ...argv], on)
      writeFileSync(config, configOf(registry, join(dir, String(port)), account))
      return registry
    }
    this.clientConfigDir = join(dir, 'logins')
    mkdirSync(this.clientConfigDir, { recursive: true })
    this.open = at(5000)
    this.fragile = at(5001)
    this.authenticated = at(5002, true)
    const script = `require('net').createServer(() => {}).listen(5003, '${address}')`
    const silent = [...on.prefix, process.execPath, '-e', script]
    this.silent = new Registry(`${address}:5003`, silent, on)
    writeFileSync(join(dir, 'accounts'), `${user}:${hash}\n`)
    const auth = Buffer.from(`${user}:${password}`).toString('base64')
    const auths = { [this.authenticated.host]: { auth } }
    writeFileSync(join(this.clientConfigDir, 'config.json'), JSON.stringify({ auths }))
  }

  get #all(): readonly Registry[] {
    return [this.open, this.fragile, this.authenticated, this.silent]
  }

  async start(): Promise<void> {
    await Promise.all(this.#all.map((registry) => registry.start()))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#all.map((registry) => registry.stop()))
  }
}

/** curl's exit code for a failed connection. */
const curlConnectFailed = 7

/** One registry process. */
export class Registry {
  /** `address:port`, the prefix of its image names. */
  readonly host: string
  readonly #argv: readonly string[]
  readonly #on: LanHost
  #child: ChildProcess | null = null

  constructor(host: string, argv: readonly string[], on: LanHost) {
    this.host = host
    this.#argv = argv
    this.#on = on
  }

  async start(): Promise<void> {
    const [file = '', ...args] = this.#argv
    this.#child = spawn(file, args, { stdio: 'ignore' })
    const curl = ['curl', '-s', '--max-time', '0.5', '-o', '/dev/null', `http://${this.host}/v2/`]
    const [program = '', ...argv] = [...this.#on.prefix, ...curl]
    await eventually(async () => {
      const { code } = await runProgram(program, argv)
      assert.notEqual(code, curlConnectFailed, `${this.host} does not listen`)
    })
  }

  async stop(): Promise<void> {
    if (this.#child !== null) await endProcess(this.#child, 'SIGKILL')
    this.#child = null
  }
}

function configOf({ host }: Registry, images: string, accounts: string | null): string {
  const lines = ['version: 0.1', 'log:', '  level: error', 'storage:', '  filesystem:']
  lines.push(`    rootdirectory: ${images}`, '  delete:', '    enabled: true')
  lines.push('http:', `  addr: ${host}`)
  if (accounts !== null) {
    lines.push('auth:', '  htpasswd:', '    realm: test', `    path: ${accounts}`)
  }
  return `${lines.join('\n')}\n`
}

/** Returns why no registry can run on this machine, or null if one can. */
export function registryUnavailable(): string | null {
  const isInstalled = which.sync('docker-registry', { nothrow: true }) !== null
  return isInstalled ? null : 'there is no docker-registry on the PATH'
}
