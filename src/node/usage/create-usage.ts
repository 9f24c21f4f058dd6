import type { Random } from '#mesh/base/random.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import { TrafficMeter } from './traffic-meter.ts'
import { TrafficRecorder } from './traffic-recorder.ts'
import { TrafficReporter } from './traffic-reporter.ts'
import { UsageSampler, type SamplerDeps, type StatsEngine } from './usage-sampler.ts'

/** The parts that measure one node. */
export interface UsageSources {
  /** The recent traffic of this node's ingress. */
  readonly traffic: TrafficRecorder
  /** This node's totals of the services whose traffic the leader acts on. */
  readonly meter: TrafficMeter
  readonly sampler: UsageSampler
  readonly reporter: TrafficReporter
}

/**
 * Creates the parts that measure a node. They exist before its ingress, because the leader's
 * controllers do. Until `follow` is called, their reports say that they are incomplete.
 *
 * @param engine - Null with the `process` runtime.
 */
export function createUsage(
  deps: SamplerDeps & { readonly random: Random },
  engine: StatsEngine | null,
) {
  let followed: Pick<IngressSupervisor, 'networks' | 'onCounts'> | null = null
  const traffic = new TrafficRecorder(deps)
  const meter = new TrafficMeter(deps)
  const sampler = new UsageSampler(deps, engine)
  const networks = () => followed?.networks ?? null
  const reporter = new TrafficReporter({ ...deps, meter, sampler, networks })
  const follow = (ingress: IngressSupervisor): void => {
    followed = ingress
    ingress.onCounts((source, counts) => traffic.record(source, counts))
    ingress.onCounts((source, counts) => meter.record(source, counts))
  }
  return { traffic, meter, sampler, reporter, follow }
}
