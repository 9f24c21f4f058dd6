// The time from one changed line until a visitor gets the new page: `meshctl stack deploy --build` against
// `docker compose up -d --build`. One engine builds and runs for both, and they take turns within each round.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { Lan } from '#test/support/namespaces.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const block = '198.18.95'
const nodeAddress = `${block}.1`
/** The size of the base image, like that of a slim image of Python or Node. */
const baseBytes = 100e6
/** The default of `update_config.monitor`, for which a deploy watches the new version. */
const monitorSeconds = 5
const reloadMs = 100
const timeoutMs = 180_000

/** A program that deploys the folder of the application. */
interface DeployTool {
  readonly command: readonly string[]
  readonly url: string
}

/** The seconds from the start of a command. */
interface DeployTimes {
  readonly served: number
  readonly returned: number
}

/** A machine with an engine and a node, and a visitor on another machine. */
interface DeploySetup {
  readonly appFolder: string
  readonly meshctl: string
  /** Runs a program that must succeed, on the node's machine. */
  readonly run: (...command: string[]) => Promise<void>
  /** Returns the body of a page, or an empty string if the request fails. */
  readonly visit: (url: string) => Promise<string>
}

export async function measureDeploy({ rounds }: { readonly rounds: number }): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const setup = await start(scope)
  const tools = await writeApplication(setup)

  // The first warm-up pushes the base. In the second, the classic store compresses the base once.
  const samples = tools.map((): DeployTimes[] => [])
  for (let round = -1; round <= rounds; round++) {
    printRound(Math.max(0, round), rounds)
    for (const [at, tool] of tools.entries()) {
      const times = await deploy(setup, tool, `version ${round} of tool ${at}`)
      if (round > 0) samples[at]?.push(times)
    }
  }

  const [ours = [], compose = []] = samples
  const served = ours.map((it) => it.served)
  const overheads = ours.map((it) => it.returned - it.served - monitorSeconds)
  return [
    {
      ...compare(
        'until a visitor gets the new page',
        served,
        compose.map((it) => it.served),
      ),
      target: { atMost: 1.25 },
    },
    // Compose drops packets while it replaces a container, so its visitor may wait a second for TCP to repeat one.
    compare(
      'the same, against the time until Compose returns',
      served,
      compose.map((it) => it.returned),
    ),
    {
      name: 'from the new page until meshctl returns, beyond monitor',
      value: quantile(overheads, 0.5),
      unit: 's',
      target: { atMost: 0.5 },
      spread: formatSpread(overheads),
    },
  ]
}

function compare(name: string, ours: readonly number[], theirs: readonly number[]): Result {
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((samples) => formatNumber(quantile(samples, 0.5)))
  const spread = `${medians.join(' against ')} s; ${formatSpread(ratios)}`
  return { name, value: quantile(ratios, 0.5), unit: '× Compose', spread }
}

async function start(scope: AsyncDisposableStack): Promise<DeploySetup> {
  const folder = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshd-deploy-'))).path
  const release = join(folder, 'release')
  await buildRelease({ directory: release })

  const [host, visitor] = scope.use(new Lan('deploy', [[nodeAddress], [`${block}.2`]])).hosts
  assert.ok(host && visitor)
  const flags = ['--bip=198.19.0.1/20', '--ip-forward=true', '--userland-proxy=true']
  const engine = new LanEngine({ name: 'n1', host, dir: join(folder, 'engine'), flags })
  scope.defer(() => engine.stop())
  await engine.start()
  const daemon = await scope.use(new DaemonCluster(block)).startNode('manager', {
    program: join(release, 'bin/meshd'),
    prefix: host.prefix,
    runtime: 'docker',
    dockerSocket: engine.socket,
  })

  const env = {
    DOCKER_HOST: `unix://${engine.socket}`,
    DOCKER_CONFIG: join(folder, 'client'),
    DOCKER_BUILDKIT: '0',
    MESH_HOST: `unix://${daemon.socketPath}`,
    XDG_RUNTIME_DIR: folder,
  }
  const curl = ['curl', '-sk', '-m2', '--noproxy', '*', '--resolve', `shop.test:443:${nodeAddress}`]
  return {
    appFolder: scope.use(mkdtempDisposableSync(join(folder, 'app-'))).path,
    meshctl: join(release, 'bin/meshctl'),
    run: async (...command) => {
      const options = { env, timeoutMs }
      const { code, stderr } = await runProgram('env', [...host.prefix, ...command], options)
      assert.equal(code, 0, stderr)
    },
    visit: async (url) => (await runProgram('env', [...visitor.prefix, ...curl, url])).stdout,
  }
}

/** Builds the base, and writes the files of both tools. The server starts and stops at once, so all the time is the tool's. */
async function writeApplication({ appFolder, meshctl, run }: DeploySetup): Promise<DeployTool[]> {
  using base = mkdtempDisposableSync(join(tmpdir(), 'meshd-base-'))
  writeFileSync(join(base.path, 'runtime'), randomBytes(baseBytes))
  writeFileSync(join(base.path, 'Dockerfile'), 'FROM busybox\nCOPY runtime /\n')
  await run('docker', 'build', '-t', 'base', base.path)
  await run(meshctl, 'edge', 'enable')

  const write = (name: string, content: string): string => {
    writeFileSync(join(appFolder, name), content)
    return join(appFolder, name)
  }
  const writeService = (name: string, keys: object): string =>
    write(name, stringify({ services: { web: { build: '.', stop_signal: 'SIGKILL', ...keys } } }))
  write('Dockerfile', 'FROM base\nCMD ["httpd", "-f", "-h", "/www"]\nCOPY index.html /www/\n')
  const stackFile = writeService('stack.yaml', {
    deploy: { labels: { 'mesh.route': 'shop.test:80' } },
  })
  const composeFile = writeService('compose.yaml', { ports: ['8080:80'] })

  const compose = await condaProgram('docker-compose')
  return [
    {
      command: [meshctl, 'stack', 'deploy', '--build', '-c', stackFile, 'shop'],
      url: 'https://shop.test',
    },
    {
      command: [compose, '-p', 'peer', '-f', composeFile, 'up', '-d', '--build'],
      url: `http://${nodeAddress}:8080`,
    },
  ]
}

/** Changes the page and deploys it, while a visitor reloads the site. */
async function deploy(
  { appFolder, run, visit }: DeploySetup,
  { command, url }: DeployTool,
  page: string,
): Promise<DeployTimes> {
  writeFileSync(join(appFolder, 'index.html'), page)
  const startedMs = performance.now()
  const elapsedSeconds = (): number => (performance.now() - startedMs) / 1000

  const assertNewPage = async () => assert.equal(await visit(url), page)
  const [served, returned] = await Promise.all([
    eventually(assertNewPage, timeoutMs, reloadMs).then(elapsedSeconds),
    run(...command).then(elapsedSeconds),
  ])
  return { served, returned }
}
