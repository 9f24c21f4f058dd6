// Three managers, and a user's machine that has copies of the examples and an engine to build them.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'
import { documentedCommands } from '#test/support/package/documents.ts'

/** Where the machines reach the test's own servers. */
export const testAddress = '198.18.80.200'

/** The user's copy of a folder of `docs/examples`. */
export interface ExampleCopy {
  readonly dir: string
  write(file: string, content: string): void
  /** Runs a script in the folder, and returns its output. Its meshctl calls a manager that runs. */
  run(script: string): Promise<string>
  /** Returns the commands under a heading of the example's README, as a script. */
  commands(heading: string): string
}

export interface ExampleCluster {
  readonly fixture: EngineFixture
  readonly postgres: ExampleCopy
  readonly address: ExampleCopy
}

/** Starts the cluster with its edge. The disks lose unsynced data in a power cut. */
export async function startExampleCluster(scope: AsyncDisposableStack): Promise<ExampleCluster> {
  const buildSocket = await startBuildEngine(scope, ['postgres-ha', 'cloud-address'].map(sourceOf))
  const kinds = ['current', 'system', 'current'] as const
  const fixture = scope.use(await EngineFixture.ofEngines(kinds, { diskMib: 6144 }))
  fixture.lan.attachTest(testAddress)
  await ok(fixture.machines[0], 'edge', 'enable')

  return {
    fixture,
    postgres: copyExample(fixture, 'postgres-ha', buildSocket),
    address: copyExample(fixture, 'cloud-address', buildSocket),
  }
}

const sourceOf = (example: string): string => join(productRoot, 'docs/examples', example)

/** Returns the socket of an engine that has built the Dockerfiles of these folders. */
async function startBuildEngine(scope: AsyncDisposableStack, folders: string[]): Promise<string> {
  const script = join(import.meta.dirname, 'build-engine.sh')
  const child = spawn('env', inRunnerNetwork(script, ...folders))
  const log = text(child.stderr)
  scope.defer(async () => {
    child.stdin.end()
    await log
  })

  const printed = await Promise.race([once(child.stdout, 'data'), log.then(() => null)])
  if (printed === null) assert.fail(`cannot build the examples: ${await log}`)
  return String(printed[0]).trim()
}

function copyExample(fixture: EngineFixture, example: string, buildSocket: string): ExampleCopy {
  const dir = join(fixture.dir, example)
  cpSync(sourceOf(example), dir, { recursive: true })
  return {
    dir,
    write: (file, content) => writeFileSync(join(dir, file), content),
    commands: (heading) =>
      documentedCommands(`docs/examples/${example}/README.md`, heading).join('\n'),
    run(script) {
      const manager = fixture.machines.find(({ daemon }) => daemon.isRunning)
      const env = {
        PATH: `${join(productRoot, 'bin')}:${process.env['PATH']}`,
        MESH_HOST: `unix://${manager?.daemon.socketPath}`,
        DOCKER_HOST: `unix://${buildSocket}`,
        DOCKER_BUILDKIT: '0',
      }
      const args = ['-ec', `cd ${dir}\n${script}`]
      return outputOf(runProgram('sh', args, { env, timeoutMs: 900_000 }), script)
    },
  }
}

/** Runs a command in a machine's network namespace. */
export const runOnMachine = ({ engine }: Machine, command: string): Promise<string> => {
  assert.ok(engine)
  return outputOf(runProgram('env', [...engine.host.prefix, 'sh', '-ec', command]), command)
}

/** Moves the task of the address to a machine, and leaves its spec as it was. */
export async function moveAddressTo(
  machine: Machine,
  hasArrived: () => boolean | Promise<boolean>,
): Promise<void> {
  const constraint = `node.hostname==${machine.name}`
  await ok(machine, 'service', 'update', '-d', `--constraint-add=${constraint}`, 'address_claim')
  await waitFor(`the address is on ${machine.name}`, hasArrived, 120_000)
  await ok(machine, 'service', 'update', '-d', `--constraint-rm=${constraint}`, 'address_claim')
}

/** Formats a duration for a test's report. */
export const inSeconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`
