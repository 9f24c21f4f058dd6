// `stack rollback`: deploys an earlier state of a stack.
import { isJob } from '#model/jobs/job.ts'
import type { RollbackChoice } from '#model/releases/rollback-target.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { RollbackPlan } from '#model/responses/releases.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { describeSetAside, offerDataRollback } from '../../api-client/restore-point.ts'
import {
  changesNoCode,
  describeStackRollback,
  describeTarget,
  describeUndoing,
} from '../../compose/stack/rollback-plan.ts'
import { checkChange } from '../access/check.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import { announceDataReturn, type RollbackFlags } from '../rollout/data-rollback.ts'
import { waitOptions } from '../rollout/wait.ts'
import { conflictError, invalidValue } from '../session/command-error.ts'
import { confirm, type Session } from '../session/session.ts'
import { printHistory } from './history.ts'
import { servicesOfStack } from './queries.ts'
import { watchRollout } from './rollout.ts'

/** The flags of `stack rollback`. */
interface StackRollbackFlags extends RollbackFlags {
  readonly to?: string | undefined
}

/**
 * Shows the plan, asks, and then waits for the release unless `--detach` is set. If this rollback with data is
 * going on already, it only waits.
 *
 * @throws CommandError (conflict) if there is nothing to return to.
 */
export async function rollBackStack(
  session: Session,
  stack: string,
  flags: StackRollbackFlags,
): Promise<void> {
  const { client, io } = session
  const wait = waitOptions(flags)
  const choice = { To: parseNumber(flags.to), HasData: flags.data === true }
  const services = await servicesOfStack(session, stack)
  const plan = await readPlan(session, stack, choice)

  let number: number | null = plan.Newest
  if (!plan.IsGoingOn) {
    if (!(await confirmPlan(session, { stack, choice, plan, services }, flags))) return
    const body = { ...choice, Newest: plan.Newest, RestorePoint: plan.RestorePoint?.ID }
    number = (await client.call('POST /mesh/releases/{}/rollback', stack, { body })).Number
  }
  if (flags.detach === true || flags.dryRun === true) return

  // The data restarts services that get no other spec.
  const serving = services.filter(
    ({ Spec, Inactive }) => !Inactive && !plan.Stopped.includes(Spec.Name),
  )
  const specs = [...plan.Specs, ...(choice.HasData ? serving.map(({ Spec }) => Spec) : [])]
  const names = [...new Set(specs.filter(({ Mode }) => !isJob(Mode)).map(({ Name }) => Name))]
  const { release } = await watchRollout(session, { stack, number, names, isRollback: true }, wait)

  if (wait.isQuiet) return
  if (release?.RestorePoint) io.out(`${describeSetAside(release.RestorePoint)}\n`)
  io.out(`stack ${stack} rolled back${choice.HasData ? ', with its data' : ''}\n`)
}

function parseNumber(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text)
  throw invalidValue('--to', text, 'give the number of a release from `meshctl stack history`')
}

/** Asks for the plan. After another person's rollback, the history shows what has happened. */
const readPlan = (
  session: Session,
  stack: string,
  { To, HasData }: RollbackChoice,
): Promise<RollbackPlan> =>
  session.client
    .call('GET /mesh/releases/{}/rollback', stack, { query: { to: To, data: HasData } })
    .catch(async (error: unknown) => {
      if (refusalOf(error)?.code === 'api/rolled-back') await printHistory(session, stack, {})
      throw error
    })

/** A rollback that a person is to confirm. */
interface ProposedRollback {
  readonly stack: string
  readonly choice: RollbackChoice
  readonly plan: RollbackPlan
  readonly services: readonly ApiService[]
}

/** Prints what a rollback does, and asks if it endangers data. Returns false for a dry run. */
async function confirmPlan(
  session: Session,
  { stack, choice, plan, services }: ProposedRollback,
  flags: RollbackFlags,
): Promise<boolean> {
  const { client, io } = session
  const { Specs, Stopped, RestorePoint, DataCommand } = plan
  const point = choice.HasData ? RestorePoint : undefined
  if (changesNoCode(plan) && point === undefined) {
    throw conflictError(
      `stack ${stack} already runs ${describeTarget(plan)}`,
      `see \`meshctl stack history ${stack}\``,
    )
  }

  const offer = point || !DataCommand ? null : offerDataRollback(RestorePoint ?? null, DataCommand)
  if (offer !== null) io.err(`warning: this leaves the data as it is; ${offer}\n`)

  const described = describeStackRollback(plan, services, await client.call('GET /networks'))
  const asks = point !== undefined && flags.yes !== true
  const isShown = flags.dryRun === true || flags.quiet !== true || asks
  if (isShown) io.out(`${described.lines.join('\n')}\n`)

  const ofData = point ? announceDataReturn(io, stack, point, isShown) : []
  if (point && plan.EarlierFailure !== undefined) {
    io.err(
      `warning: this restore point has what the failed release ${plan.EarlierFailure} did to the data; for the data from before that, see \`meshctl volume inspect ${stack}\` and \`meshctl volume restore VOLUME --from\`\n`,
    )
  }
  const dangers = point ? [] : described.dangers
  for (const warning of dangers) io.err(`warning: ${warning}\n`)
  const style = { listsOn: 'out', risks: [...plan.Undone.map(riskOfUndoing), ...ofData] } as const
  if (!(await checkChange(session, { Services: Specs, RemovedServices: Stopped }, flags, style))) {
    return false
  }

  // A paused deploy has said what a rollback risks, and a question would only lengthen the outage.
  const isPaused = services.some(({ Deploy }) => Deploy?.State === 'paused')
  if (asks) await confirm(session, 'Roll back the code and the data?')
  else if (dangers.length > 0 && !isPaused && flags.yes !== true) {
    await confirm(session, 'Roll back?')
  }
  return true
}

const riskOfUndoing = (change: RollbackPlan['Undone'][number]): NamedRisk => ({
  id: `by-hand:${change.Name}`,
  text: describeUndoing(change),
  remedy: 'make the change again after the rollback',
})
