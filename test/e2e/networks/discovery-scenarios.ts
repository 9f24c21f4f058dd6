// Unmodified programs that discover services through the Swarm API, as tasks with the Docker socket.
import assert from 'node:assert/strict'
import { condaProgram } from '#test/support/conda-program.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  placedTasksOf,
  removeAndWait,
  waitForSingleTask,
  waitForSpread,
  type Scenario,
} from '../engines/scenario-context.ts'

const traefikPort = 18_410
const prometheusPort = 18_411

const socketMount = ['--mount', 'type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock']
const on = ({ name }: Machine): string[] => ['--constraint', `node.hostname==${name}`]
const notOn = ({ name }: Machine): string[] => ['--constraint', `node.hostname!=${name}`]

/** Waits until Traefik balances over exactly the current tasks of `routed`. */
function waitForBackends(fixture: EngineFixture, count: number): Promise<void> {
  return waitFor(`Traefik reaches ${count} tasks`, async () => {
    const tasks = await placedTasksOf(fixture, 'routed')
    const reached = new Set<string>()
    for (let sent = 0; sent < 2 * count; sent++) {
      const { status, task } = await fixture.get(fixture.machines[0], traefikPort)
      assert.equal(status, 200)
      reached.add(task)
    }
    assert.deepEqual(reached, new Set(tasks.map(({ containerId }) => containerId.slice(0, 12))))
    return reached.size === count
  })
}

interface PrometheusTarget {
  readonly scrapePool: string
  readonly health: string
  readonly discoveredLabels: Readonly<Record<string, string>>
}

const prometheusConfig = JSON.stringify({
  global: { scrape_interval: '1s' },
  scrape_configs: ['nodes', 'services', 'tasks'].map((role) => ({
    job_name: role,
    dockerswarm_sd_configs: [{ host: 'unix:///var/run/docker.sock', role, refresh_interval: '1s' }],
    relabel_configs: [
      { source_labels: ['__meta_dockerswarm_service_name'], regex: 'scraped|', action: 'keep' },
    ],
  })),
})

/** These run beside other scenarios. */
export const discoveryScenarios: readonly Scenario[] = [
  {
    name: 'Prometheus discovers nodes, services and tasks, and scrapes them on other nodes',
    longReason: 'slow-program',
    async run(fixture) {
      const [first] = fixture.machines
      const contents = { programs: ['prometheus'], files: { '/prometheus.yml': prometheusConfig } }
      await importImage(fixture, 'prometheus:test', contents, [first])
      await ok(first, 'network', 'create', 'monitoring')
      const network = ['--network', 'monitoring']
      const exporter = 'echo "example 1" >/tmp/metrics; exec httpd -f -p 80 -h /tmp'
      const flags = [...network, ...notOn(first), '--replicas', '2']
      await createService(fixture, 'scraped', flags, ['busybox', 'sh', '-c', exporter])
      await createService(
        fixture,
        'prometheus',
        [...network, ...socketMount, ...on(first), '-p', `${prometheusPort}:9090`],
        [
          'prometheus:test',
          'prometheus',
          '--config.file=/prometheus.yml',
          '--storage.tsdb.path=/tmp/data',
        ],
      )
      await waitFor('Prometheus has all targets', async () => {
        const socket = await fixture.connect(first, prometheusPort)
        const { body } = await getOver(socket, {}, 5000, '/api/v1/targets?state=active')
        const { data } = JSON.parse(body) as { data: { activeTargets: PrometheusTarget[] } }
        const found = data.activeTargets.map(({ scrapePool, health, discoveredLabels: labels }) =>
          scrapePool === 'nodes'
            ? `node ${labels['__meta_dockerswarm_node_hostname']}`
            : `${scrapePool} on ${labels['__meta_dockerswarm_network_name']}: ${health}`,
        )
        assert.deepEqual(found.toSorted(), [
          ...fixture.machines.map(({ name }) => `node ${name}`),
          'services on monitoring: up',
          'tasks on monitoring: up',
          'tasks on monitoring: up',
        ])
        return true
      })
      await removeAndWait(fixture, 'prometheus', 'scraped')
      await ok(first, 'network', 'rm', 'monitoring')
    },
  },
]

/** These kill a daemon. */
export const discoveryFailureScenarios: readonly Scenario[] = [
  {
    name: 'Traefik discovers and reaches tasks on other nodes, also after its daemon was killed',
    longReason: 'slow-program',
    async run(fixture) {
      const [first] = fixture.machines
      await ok(first, 'network', 'create', 'proxy')
      const labels = [
        'traefik.enable=true',
        'traefik.http.routers.routed.rule=PathPrefix(`/`)',
        'traefik.http.services.routed.loadbalancer.server.port=80',
      ].flatMap((label) => ['--label', label])
      const flags = ['--network', 'proxy', ...notOn(first), '--replicas', '2', ...labels]
      // A published port adds an address on the ingress network, which Traefik must not choose.
      await createService(fixture, 'routed', [...flags, '-p', '18412:80'], fixture.web)
      // The program is large, so it is mounted. `env` brings the dynamic loader into the image.
      await importImage(fixture, 'loader:test', { programs: ['env'] }, [first])
      const program = [
        '--mount',
        `type=bind,source=${await condaProgram('traefik')},target=/traefik,ro`,
      ]
      const provider = ['exposedByDefault=false', 'refreshSeconds=1s']
      await createService(
        fixture,
        'traefik',
        ['--network', 'proxy', ...socketMount, ...program, ...on(first), '-p', `${traefikPort}:80`],
        [
          ...[
            'loader:test',
            '/traefik',
            '--entryPoints.web.address=:80',
            '--global.checkNewVersion=false',
          ],
          ...provider.map((option) => `--providers.swarm.${option}`),
        ],
      )
      await waitForSpread(fixture, 'routed', [0, 1, 1])
      await waitForBackends(fixture, 2)
      const { task } = await waitForSingleTask(fixture, 'traefik')

      const failures = await fixture.underLoad(traefikPort, [first], async () => {
        await first.daemon.killDaemon()
        first.daemon.start()
        await waitUntilUp(first.daemon)
      })
      assert.deepEqual(failures, [])
      await ok(first, 'service', 'scale', '-d', 'routed=3')
      await waitForBackends(fixture, 3)
      assert.equal((await waitForSingleTask(fixture, 'traefik')).task.ID, task.ID)
      await removeAndWait(fixture, 'traefik', 'routed')
      await ok(first, 'network', 'rm', 'proxy')
    },
  },
]
