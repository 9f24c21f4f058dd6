// Moves a set-up into a cluster in memory, with the code of `edge import` and the agent.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import type { ContainerInfo } from 'dockerode'
import type { NodeId } from '#mesh/base/ids.ts'
import { settingsAfter } from '#api/edge/edge-settings.ts'
import { planImport } from '#clients/meshctl/edge-import/import-plan.ts'
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import { traefikRefusalOf } from '#model/access/traefik-refusals.ts'
import type { AccessWay } from '#model/access/way.ts'
import { toJson } from '#model/catalog-object.ts'
import { edgeObject, storedEdgeSettings } from '#model/cluster/edge.ts'
import { containerReachOf } from '#model/edge/link/reach/reach.ts'
import { listingOf } from '#node/containers/standalone/container-listing.ts'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { networks, traefikNetworks, type Setup, type Workload } from './setup.ts'
import { addressOf } from './stub-engine.ts'
import { dynamicFileOf, labelsOf, providerFlags } from './traefik-config.ts'

/** A cluster of one node, which can dial the workloads on every network. */
export class ImportedCluster extends FakeCluster {
  readonly #setup: Setup
  readonly #node: NodeId
  readonly #networkIds = new Map(
    networks.map((name, at) => [name, this.addNetwork(name, `10.1.${at}.0/24`)]),
  )
  #riskyWays: AccessWay[] | undefined

  constructor(setup: Setup, node: NodeId) {
    super(setup.seed)
    this.#setup = setup
    this.#node = this.addNode(node)
  }

  /** Imports Traefik beside the running containers, and then creates the services. */
  async move(edge: ProxyAddress): Promise<void> {
    const { workloads } = this.#setup
    await this.#importTraefik(edge)
    this.#listContainers()
    for (const one of workloads.filter(({ provider }) => provider === 'swarm')) {
      this.#createService(one)
    }

    this.converge()
    for (const [id, { node, record }] of this.records) {
      const at = workloads.findIndex(({ name }) => name === record.service)
      const targets = { [taskPort]: `${addressOf(at, 'proxy')}:${taskPort}` }
      this.records.set(id, { node, record: { ...record, targets } })
    }
  }

  /** Whether the rule of the imports says that Traefik has kept a route to a workload closed. */
  namesRisk(route: string, workload: string): boolean {
    this.#riskyWays ??= this.#listRiskyWays()
    return this.#riskyWays.some(
      (way) => way.route?.linked.name === route && way.destination.name.startsWith(workload),
    )
  }

  #listRiskyWays(): AccessWay[] {
    const state = accessStateOf(this.view)
    const refusalOf = traefikRefusalOf(state.edge ?? assert.fail())
    return listWays(state).filter((way) => refusalOf(way) !== null)
  }

  async #importTraefik({ web, websecure }: ProxyAddress): Promise<void> {
    const { isExposedByDefault } = this.#setup
    const filePath = '/dynamic.yml'
    const traefik = {
      name: 'traefik',
      image: 'traefik:v3.7',
      args: [
        `--entryPoints.web.address=:${web}`,
        `--entryPoints.websecure.address=:${websecure}`,
        ...providerFlags(['swarm', 'docker'], isExposedByDefault, filePath),
      ],
      env: {},
      ports: null,
      constraints: [],
      serviceLabels: {},
      containerLabels: {},
      workingDirectory: '/',
      files: {
        read: async (path: string) => (path === filePath ? dynamicFileOf(this.#setup) : null),
        list: async () => null,
      },
      findContainer: async () => null,
      findNetworks: async () => ({ Networks: traefikNetworks, OtherBridges: [], ownBridges: [] }),
    }
    const plan = await planImport(traefik, [])
    assert.deepEqual([...plan.errors, ...plan.obstacles], [])

    const Containers = [{ ...plan.containers, Node: this.#node, Network: traefikNetworks.join() }]
    const settings = settingsAfter(
      this.catalog,
      toJson({ ...plan.settings, Containers, Enabled: true }),
      false,
    )
    this.apply([{ kind: 'create', object: edgeObject(settings) }])
  }

  #listContainers(): void {
    const { seed, workloads } = this.#setup
    const containers = workloads.flatMap((one, at) => {
      if (one.provider !== 'docker') return []
      const attached = one.networks.map((name) => [name, { IPAddress: addressOf(at, name) }])
      return {
        Id: hash('sha256', `${seed} ${one.name}`),
        Names: [`/${one.name}`],
        Labels: labelsOf(one),
        Created: at + 1,
        State: 'running',
        Status: 'Up',
        HostConfig: { NetworkMode: 'bridge' },
        NetworkSettings: { Networks: Object.fromEntries(attached) },
      } as ContainerInfo
    })

    const settings = storedEdgeSettings(this.catalog)
    const provider = settings.Containers?.[0] ?? assert.fail()
    const reach = containerReachOf(settings, provider)
    this.listings.set(this.#node, listingOf(containers, new Set(networks), provider, [], reach))
  }

  #createService(workload: Workload): void {
    const { name: Name, shortName } = workload
    const Networks = workload.networks.map((name) => ({
      Target: this.#networkIds.get(name),
      Aliases: [shortName],
    }))
    const TaskTemplate = { ContainerSpec: { Image: 'site' }, Networks }
    const Spec = { Name, Labels: labelsOf(workload), TaskTemplate }
    const body = { Spec, Endpoint: { Ports: [] }, SpecVersion: { Index: 1 } }
    const object = { kind: 'service', id: Name, claims: [], body: toJson(body) }
    this.apply([{ kind: 'create', object }])
  }
}
