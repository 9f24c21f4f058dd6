// Finds the stacks that an interrupted `meshctl swarm import` has left between the Swarm and meshd.
import type { SwarmServiceObservation } from '../cluster/swarm-import.ts'
import { servicesOf } from '../service.ts'
import { observedNodes, type Examination } from './observations.ts'
import type { Finding } from './report.ts'
import { listOf } from '../formats/words.ts'

/** Reports each stack whose move, in either direction, has begun and not ended. */
export function findUnfinishedMoves(examination: Examination): Finding[] {
  // A worker speaks only for itself, so it is not believed about the Swarm.
  const witness = observedNodes(examination).find(
    ({ role, observation }) => role === 'manager' && observation.swarmServices !== undefined,
  )
  if (witness?.observation.swarmServices === undefined) return []

  const imported = new Set(
    servicesOf(examination.view.catalog).flatMap((it) => (it.body.IsImported ? it.name : [])),
  )
  const unfinished = witness.observation.swarmServices.filter(
    ({ name, state }) => state !== 'running' || imported.has(name),
  )
  const byStack = Map.groupBy(unfinished, ({ stack }) => stack)
  return [...byStack].map(([stack, services]) => describeMove(stack, services))
}

function describeMove(stack: string, services: readonly SwarmServiceObservation[]): Finding {
  const command = `meshctl swarm import ${stack}`
  const hint = `unless an import is still running, \`${command}\` moves it to meshd, and \`${command} --back\` to the Swarm`
  const stopped = services.filter(({ state }) => state !== 'running')
  if (stopped.length === 0) {
    const names = listOf(services.map(({ name }) => name))
    const what = `the move of ${stack} is unfinished: meshd has imported ${names}, which the Swarm runs`
    return { severity: 'warning', what, hint }
  }

  const side = stopped.some(({ state }) => state === 'returning') ? 'back to the Swarm' : 'to meshd'
  const names = listOf(stopped.map(({ name }) => name))
  const what = `the move of ${stack} ${side} is unfinished: ${names} may be stopped on both sides, or get no requests`
  return { severity: 'error', what, hint }
}
