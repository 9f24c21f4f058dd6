// A machine that builds images: a network namespace with a real engine and a registry.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { runProgram } from '../daemon.ts'
import { LanEngine, type EngineKind } from '../docker/lan-engine.ts'
import { Registries } from '../docker/registry.ts'
import { Lan } from '../namespaces.ts'

const address = '198.18.92.1'
const timeoutMs = 600_000

export class BuildMachine implements AsyncDisposable {
  readonly dir: string = mkdtempSync(join(tmpdir(), 'builder-'))
  readonly engine: LanEngine
  /** The name of a base image in the machine's registry. */
  readonly base: string
  readonly #lan = new Lan('builder', [[address]])
  readonly #registries: Registries

  constructor(kind: EngineKind) {
    const host = this.#lan.hosts[0] ?? assert.fail()
    const flags = ['--bridge=none', `--insecure-registry=${address}/32`]
    this.engine = new LanEngine({ name: 'builder', host, dir: join(this.dir, 'e'), flags, kind })
    this.#registries = new Registries({ on: host, address, dir: join(this.dir, 'registry') })
    this.base = `${this.#registries.open.host}/base`
  }

  async start(): Promise<void> {
    await Promise.all([this.engine.start(), this.#registries.open.start()])
  }

  /** Replaces the engine by an engine that has never seen a build, as a CI job gets it. */
  async renewEngine(): Promise<void> {
    await this.engine.stop()
    rmSync(join(this.dir, 'e'), { recursive: true })
    await this.engine.start()
  }

  /** Runs a program on the machine, and returns its output. The program must succeed. */
  async run(...command: string[]): Promise<string> {
    const env = { DOCKER_HOST: `unix://${this.engine.socket}`, DOCKER_CONFIG: this.dir }
    const args = [...this.engine.host.prefix, ...command]
    const { code, stdout, stderr } = await runProgram('env', args, { env, timeoutMs })
    assert.equal(code, 0, stderr)
    return stdout
  }

  /** Builds the image `name` from `parent` and one layer of new random bytes. */
  async build(
    name: string,
    parent: string,
    megabytes: number,
    command: readonly string[] = ['docker', 'build'],
  ): Promise<void> {
    const context = join(this.dir, 'context')
    mkdirSync(context, { recursive: true })
    writeFileSync(join(context, 'data'), randomBytes(megabytes * 1e6))
    writeFileSync(join(context, 'Dockerfile'), `FROM ${parent}\nCOPY data /data-${megabytes}\n`)
    await this.run(...command, '-t', name, context)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.engine.stop(), this.#registries[Symbol.asyncDispose]()])
    this.#lan[Symbol.dispose]()
    rmSync(this.dir, { recursive: true, force: true })
  }
}
