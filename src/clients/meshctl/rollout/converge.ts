// Waits for services or jobs, one at a time.
import { forEachItem, type Session } from '../session/session.ts'
import { isActiveJob, type ServiceChange } from './convergence.ts'
import { printDisruptions } from './disruptions.ts'
import { RouteWatch } from './route-watch.ts'
import { ServiceWaitView } from './service-wait-view.ts'
import { haveEnded, ServiceWait, throwIfFailed, type ServicePoll } from './service-wait.ts'
import { nullIfTransient, pollUntil, type WaitOptions } from './wait.ts'

/**
 * Waits until a service's tasks match its spec, and prints the progress and finally its URLs.
 * For a job, it waits for the run that the latest create, update or `run` started, if there is one.
 *
 * @param waitedMs - How long the command has waited for other services since the change.
 * @throws CommandError if the wait times out or is interrupted, if the update or the run fails, or if
 *   a route is not served after a change of the spec.
 */
export async function converge(
  session: Session,
  id: string,
  options: WaitOptions,
  change: ServiceChange = 'update',
  waitedMs = 0,
): Promise<void> {
  const wait = new ServiceWait(session, options, { change, isDeploy: false, waitedMs })
  const view = new ServiceWaitView(session, id, wait, options)
  const routes = new RouteWatch(session, options, (line) => view.printLine(line))

  const poll = async (): Promise<void> => {
    await wait.observe(await readService(session, id))
    await view.show()
  }
  const hasEnded = await pollUntil(session.io, async () => {
    if ((await poll().catch(nullIfTransient)) === null) wait.forgetProgress()
    await wait.checkTime((timeoutMs) => view.timeoutError(timeoutMs))
    return haveEnded([wait], routes)
  }).finally(() => view.end())

  if (!hasEnded) throw view.interruptError()
  for (const warning of wait.volumeWarnings) session.io.err(`warning: ${warning}\n`)
  const replacesTasks = change !== 'scale' && change !== 'none'
  if (replacesTasks) await printDisruptions(session, [wait], options)
  await throwIfFailed(session.io, [wait], routes)
  await view.printOutcome()
}

/**
 * Waits for services that have all been changed, and goes on after a failure. They settle at the same
 * time, so the wait for one counts for the later ones.
 *
 * @param changes - By the id of each service.
 * @throws CommandError for the first failure, after printing the others.
 */
export function convergeEach(
  session: Session,
  changes: ReadonlyMap<string, ServiceChange>,
  options: WaitOptions,
): Promise<void> {
  const startedMs = session.io.nowMs()
  return forEachItem([...changes], session, ([id, change]) =>
    converge(session, id, options, change, session.io.nowMs() - startedMs),
  )
}

async function readService({ client }: Session, id: string): Promise<ServicePoll> {
  const service = await client.call('GET /services/{}', id)
  const listTasks = (filters = {}) =>
    client.call('GET /tasks', { query: { filters: { service: [id], ...filters } } })
  const [tasks, current] = await Promise.all([
    listTasks(),
    isActiveJob(service) ? [] : listTasks({ '_up-to-date': ['true'] }),
  ])
  return { service, tasks, current }
}
