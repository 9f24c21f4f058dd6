import type { Random } from '#mesh/base/random.ts'
import { DockerCalls } from '../containers/docker/calls.ts'
import type { DockerClient } from '../containers/docker/docker-client.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import { IngressCounters } from './ingress-counters.ts'
import { LinkRecorder } from './link-recorder.ts'
import { TrafficMeter } from './traffic-meter.ts'
import { TrafficRecorder } from './traffic-recorder.ts'
import { TrafficReporter } from './traffic-reporter.ts'
import { UsageRecorder } from './usage-recorder.ts'
import { UsageSampler, type SampledEngine, type SamplerDeps } from './usage-sampler.ts'

const statsTimeoutMs = 3000

/** The parts that measure one node. */
export interface UsageSources {
  /** The recent traffic of this node's ingress. */
  readonly traffic: TrafficRecorder
  /** This node's totals of the services whose traffic the leader acts on. */
  readonly meter: TrafficMeter
  readonly links: LinkRecorder
  readonly sampler: UsageSampler
  /** The last day of CPU and memory. It is empty until the agent starts it. */
  readonly recorder: UsageRecorder
  readonly reporter: TrafficReporter
}

/**
 * Creates the parts that measure a node. They exist before its ingress, because the leader's
 * controllers do. Until `follow` is called, their reports say that they are incomplete.
 *
 * @param client - Null with the `process` runtime.
 */
export function createUsage(
  deps: SamplerDeps & { readonly random: Random },
  client: DockerClient | null,
) {
  let followed: Pick<IngressSupervisor, 'networks' | 'onCounts'> | null = null
  const counters = new IngressCounters(deps.clock)
  const traffic = new TrafficRecorder({ ...deps, counters })
  const meter = new TrafficMeter({ ...deps, counters })
  const links = new LinkRecorder({ ...deps, counters })
  const calls = client && new DockerCalls(client.docker, deps.clock)
  const sampler = new UsageSampler(deps, calls && sampledEngineOf(calls))
  const recorder = new UsageRecorder(deps, sampler)
  const networks = () => followed?.networks ?? null
  const reporter = new TrafficReporter({ ...deps, meter, sampler, networks })
  const follow = (ingress: IngressSupervisor): void => {
    followed = ingress
    ingress.onCounts((source, counts) => counters.record(source, counts))
  }
  return { traffic, meter, links, sampler, recorder, reporter, follow }
}

const sampledEngineOf = (calls: DockerCalls): SampledEngine => ({
  stats(id) {
    const options = { stream: false, 'one-shot': true } as const
    const read = (abortSignal: AbortSignal) =>
      calls.docker.getContainer(id).stats({ ...options, abortSignal } as typeof options)
    return calls.run(read, statsTimeoutMs).catch(() => null)
  },
  names: (id) =>
    calls
      .listContainers({ all: true, filters: { id } })
      .then((found) => new Map(found.map(({ Id, Names }) => [Id, ownNameOf(Names) ?? Id])))
      .catch(() => null),
})

/** Returns a container's name. The engine also lists its aliases from `--link`, as `/other/alias`. */
const ownNameOf = (names: readonly string[]): string | undefined =>
  names.map((name) => name.slice(1)).find((name) => !name.includes('/'))
