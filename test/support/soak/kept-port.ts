// After a crash, Engine 20.10 can keep a host port that no container has. meshd does not restart an
// engine by itself, so the soak test follows the advice of `doctor`, as an operator would.
import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { MachineName } from './cluster.ts'
import type { HealedState } from './history.ts'
import type { SoakOperator } from './operator.ts'

/** The global service that publishes `hostPort` in host mode. */
export const hostPortService = 'hostport'
export const hostPort = 8100

const advice = /on (n\d), `docker ps --filter publish=(\d+)`.* restart the engine/

/** Restarts an engine if `doctor` advises that, and no container there has the port. At most once a round for each engine. */
export async function followKeptPortAdvice(
  operator: SoakOperator,
  { services }: HealedState,
): Promise<void> {
  const { faults, keptPortRestarts } = operator.history
  const tasks = services.find(({ name }) => name === hostPortService)?.tasks ?? []
  if (faults.length === 0 || tasks.every(({ state }) => state === 'running')) return

  const { out } = await operator.output('doctor --format json')
  const remedies = (JSON.parse(out) as DoctorReport).Findings.map(({ Remedy }) => Remedy)
  const [, node, port] = advice.exec(remedies.join('\n')) ?? []
  if (node === undefined || keptPortRestarts.includes(node)) return

  const { engine } = operator.cluster.machine(node as MachineName)
  const holders = await engine.docker('ps', '--quiet', '--filter', `publish=${port}`)
  if (holders.trim() !== '') return

  operator.note(`restarting the engine of ${node}, which has kept port ${port}`)
  keptPortRestarts.push(node)
  await engine.shutDown()
  await engine.restart()
}
