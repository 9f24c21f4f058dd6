// A real `cfssl serve` with a new root CA, on a free loopback port.
import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { probeTcpConnect } from '#mesh/transport/control/reachability.ts'
import { eventually } from '../eventually.ts'

const usages = ['signing', 'server auth', 'client auth']
const profiles = { 'server-only': { usages: usages.slice(0, 2), expiry: '24h' } }

export class CfsslServer implements AsyncDisposable {
  readonly #dir = mkdtempSync(join(tmpdir(), 'meshd-cfssl-'))
  readonly rootFile = join(this.#dir, 'ca.pem')
  readonly rootPem: string
  readonly #isHttps: boolean
  #port = 0
  #child: ChildProcess | null = null

  /** With `https`, the server's own certificate is from its root. */
  constructor(scheme: 'http' | 'https') {
    this.#isHttps = scheme === 'https'
    const signing = { default: { usages, expiry: '24h' }, profiles }
    writeFileSync(join(this.#dir, 'config.json'), JSON.stringify({ signing }))
    this.rootPem = this.#generate('ca', '-initca')
    this.#generate('tls', '-ca', 'ca.pem', '-ca-key', 'ca.key', '-hostname', '127.0.0.1')
  }

  get url(): string {
    return `${this.#isHttps ? 'https' : 'http'}://127.0.0.1:${this.#port}/api/v1/cfssl/sign`
  }

  /** A later start uses the same port. */
  async start(): Promise<void> {
    this.#port ||= await freePort()
    const flags = ['-ca', 'ca.pem', '-ca-key', 'ca.key', '-config', 'config.json']
    if (this.#isHttps) flags.push('-tls-cert', 'tls.pem', '-tls-key', 'tls.key')
    const options = { cwd: this.#dir, stdio: 'ignore' } as const
    this.#child = spawn('cfssl', ['serve', '-port', String(this.#port), ...flags], options)
    const address = `127.0.0.1:${this.#port}`
    await eventually(async () => assert.equal(await probeTcpConnect(address), null), 30_000)
  }

  async stop(): Promise<void> {
    const child = this.#child
    this.#child = null
    if (child?.kill()) await once(child, 'exit')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    rmSync(this.#dir, { recursive: true, force: true })
  }

  #generate(name: string, ...flags: string[]): string {
    const input = JSON.stringify({ CN: `example ${name}`, key: { algo: 'ecdsa', size: 256 } })
    const options = { cwd: this.#dir, input, encoding: 'utf8', stdio: 'pipe' } as const
    const output = execFileSync('cfssl', ['gencert', ...flags, '-'], options)
    const { cert, key } = JSON.parse(output) as { cert: string; key: string }
    writeFileSync(join(this.#dir, `${name}.pem`), cert)
    writeFileSync(join(this.#dir, `${name}.key`), key)
    return cert
  }
}

async function freePort(): Promise<number> {
  const server = createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return port
}
