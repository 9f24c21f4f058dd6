// Switches between a real Traefik and the edge many times in a row, on a busy machine.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { Lan } from '#test/support/namespaces.ts'

const rounds = 6
const maxDurationMs = 20 * 60_000
const net = '198.18.80'
const fixedAddress = '172.30.0.200'
const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')

/** The networks that have a site of the same name. Traefik is also on the network `empty`. */
const sites = ['fixed', 'dynamic', 'internal']

/** The rule with which the nftables backend of Engine 29 prevents direct access to a container. */
const nftablesBackend = `add table ip imitated-bridges
  add chain ip imitated-bridges raw-PREROUTING { type filter hook prerouting priority raw; }
  add rule ip imitated-bridges raw-PREROUTING ip daddr ${fixedAddress} iifname != "br-fixed" drop`

const docker = (engine: LanEngine, line: string): Promise<string> =>
  engine.docker(...line.split(/\s+/))

/** Runs a program on the engine's machine, and returns its output. */
function runOn(engine: LanEngine, ...command: string[]): Promise<string> {
  const options = { timeoutMs: 300_000, env: { DOCKER_HOST: `unix://${engine.socket}` } }
  return outputOf(runProgram('env', [...engine.prefix, ...command], options), command.join(' '))
}

async function startSites(engine: LanEngine): Promise<void> {
  await docker(
    engine,
    'network create --subnet 172.30.0.0/24 -o com.docker.network.bridge.name=br-fixed fixed',
  )
  await docker(engine, 'network create --subnet 172.30.1.0/24 dynamic')
  await docker(engine, 'network create --subnet 172.30.2.0/24 --internal internal')
  await docker(engine, 'network create --subnet 172.30.3.0/24 empty')

  for (const site of sites) {
    await docker(
      engine,
      `run -d --name ${site} --hostname ${site} --network ${site} --stop-signal KILL -l traefik.enable=true
        -l traefik.http.routers.${site}.rule=Host("${site}.test")&&Path("/hostname")
        -l traefik.http.services.${site}.loadbalancer.server.port=80 busybox httpd -f -h /etc`,
    )
  }
}

/** Starts Traefik on all four networks. Its entry point `private` is not published. */
async function startTraefik(engine: LanEngine, dir: string): Promise<void> {
  // `flock` brings the dynamic loader.
  const { archive, flags } = await packImage(dir, {
    programs: [await condaProgram('traefik'), 'flock'],
  })
  await engine.docker('import', ...flags, archive, 'traefik:v3.7')

  await docker(
    engine,
    `create --name traefik --network fixed --ip ${fixedAddress} -p 80:80 -p 443:443
      -v ${engine.socket}:/var/run/docker.sock traefik:v3.7 traefik --providers.docker.exposedbydefault=false
      --entrypoints.web.address=:80 --entrypoints.websecure.address=:443 --entrypoints.private.address=:9000`,
  )
  for (const network of ['dynamic', 'internal', 'empty']) {
    await docker(engine, `network connect ${network} traefik`)
  }
  await docker(engine, 'start traefik')
}

const wget = (site: string, proxy: string): string =>
  `timeout 10 busybox wget -Y off -qO- --header Host:${site}.test http://${proxy}/hostname`

/** Asserts that each site's container reaches the proxy by its name, and the host by its address. */
async function assertProxyAnswers(engine: LanEngine): Promise<void> {
  const answers = sites.map((site) => docker(engine, `exec ${site} ${wget(site, 'traefik')}`))
  assert.deepEqual(await Promise.all(answers), sites)
  assert.equal(await runOn(engine, ...wget('fixed', fixedAddress).split(' ')), 'fixed\n')
}

/** Starts a busy loop for each core. The loops end by themselves if the test is killed. */
function startCpuHogs(): Disposable {
  const hogs = new DisposableStack()
  const args = [String(maxDurationMs / 1000), 'sh', '-c', 'while :; do :; done']
  for (let core = 0; core < availableParallelism(); core++) {
    hogs.use(spawn('timeout', args, { stdio: 'ignore' }))
  }
  return hogs
}

test(
  `${rounds} switches and returns succeed with Traefik on four networks, beside CPU hogs`,
  { skip: enginesUnavailable(), timeout: maxDurationMs },
  async () => {
    await using scope = new AsyncDisposableStack()
    const dir = scope.use(mkdtempDisposableSync(join(tmpdir(), 'switches-'))).path
    const [host = assert.fail()] = scope.use(new Lan('switches', [[`${net}.1`]])).hosts
    // The userland proxies release a port one address family after the other.
    const flags = ['--ip-forward=true', '--userland-proxy=true']
    const engine = new LanEngine({ name: 'n1', host, dir, flags, kind: 'current' })
    scope.defer(() => engine.stop())
    await engine.start()
    await startSites(engine)
    await startTraefik(engine, dir)

    const cluster = scope.use(
      new DaemonCluster(net, { runtime: 'docker', flags: ['--publish-addr=0.0.0.0'] }),
    )
    const daemon = await cluster.startNode('manager', {
      prefix: host.prefix,
      dockerSocket: engine.socket,
    })
    const edgeImport = (...args: string[]) =>
      runOn(
        engine,
        meshctlPath,
        '-H',
        `unix://${daemon.socketPath}`,
        'edge',
        'import',
        ...args,
        '--yes',
      )
    const runningProxies = async (): Promise<string[]> =>
      (await docker(engine, 'ps --format {{.Image}}'))
        .split('\n')
        .filter((image) => image !== 'busybox')
    await eventually(() => assertProxyAnswers(engine))

    scope.use(startCpuHogs())
    for (let round = 1; round <= rounds; round++) {
      if (round === 2) await runOn(engine, 'nft', nftablesBackend)

      await edgeImport('traefik', '--switch')
      assert.deepEqual(await runningProxies(), Array(4).fill('meshd/pause:1'))
      await assertProxyAnswers(engine)
      assert.match(await runOn(engine, 'ss', '-Hltn', 'sport = 80'), / \*:80 /)

      await edgeImport('--back')
      assert.deepEqual(await runningProxies(), ['traefik:v3.7'])
      await assertProxyAnswers(engine)
      console.log(`round ${round} of ${rounds} has passed`)
    }
    assert.doesNotMatch(await runOn(engine, 'ip', 'address'), /deprecated/)
  },
)
