// The `service` commands, except for those that have a file of their own.
import { withAcceptedWriters } from '#model/volumes/foreign-writers.ts'
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { unnamedService } from '#model/responses/access.ts'
import type { ApiService, WriteResult } from '#model/responses/objects.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { withReplicas } from '#model/service.ts'
import { checkChange } from '../access/check.ts'
import { CommandError, exitCodes, invalidValue, usageError } from '../session/command-error.ts'
import { resolveData } from '../flags/data-flags.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { changeNetworks } from '../flags/network-flags.ts'
import { applyFlags, buildSpec } from '../flags/service-spec.ts'
import { parseCount } from '../flags/value-parsers.ts'
import { forEachItem, printWarnings, removeEach, type Session } from '../session/session.ts'
import { findBindingRisks } from './binding-risks.ts'
import { findService } from './find-service.ts'
import { findInStopOrder, waitForDependents } from './stop-order.ts'
import { expandStacks } from './stack-names.ts'
import { withChosenOrder, withNotedChoices } from './update-order.ts'
import { converge, convergeEach } from '../rollout/converge.ts'
import type { ServiceChange } from '../rollout/convergence.ts'
import { waitOptions, withRouteCheck, type WaitFlags } from '../rollout/wait.ts'
import { pinImage } from '../rollout/image-pin.ts'
import { rollBackWithData, type RollbackFlags } from '../rollout/data-rollback.ts'

export async function createService(
  session: Session,
  image: string,
  args: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(withRouteCheck(flags))
  const flagValues = new FlagValues(flags, session.io.env)
  const requested = await resolveData(
    session.client,
    withAcceptedWriters(buildSpec(image, args, flagValues), flags.accept),
  )
  const { spec, registryAuth } = await pinImage(session, requested, flagValues)
  const risks = await findBindingRisks(session, spec)
  const style = { listsOn: 'none', risks, validate: () => validateNewSpec(session, spec) } as const
  if (!(await checkChange(session, { Services: [spec] }, flags, style))) return

  const { ID, ...response } = await session.client.call('POST /services/create', {
    query: { previewed: true },
    body: spec,
    registryAuth,
  })
  printWarnings(session, response)
  session.io.out(`${ID}\n`)
  if (flags.detach !== true) await converge(session, ID, options)
}

/** Validates the spec of a new service. The API's validation would take a name in use for an update. */
async function validateNewSpec(session: Session, spec: ServiceSpec): Promise<void> {
  const Name = spec.Name || unnamedService
  const similar = await session.client.services({ name: [Name] })
  if (similar.some(({ Spec }) => Spec.Name === spec.Name)) {
    const hint = `change it with \`meshctl service update ${Name}\``
    throw new CommandError(exitCodes.conflict, { what: `service ${Name} already exists`, hint })
  }
  await validateSpec(session, { ...spec, Name })
}

const validateSpec = ({ client }: Session, spec: ServiceSpec): Promise<unknown> =>
  client.call('POST /mesh/services/validate', {
    body: { Spec: spec, NewNetworks: [], ChangedServices: [] },
  })

/**
 * `service scale`: sets the number of replicas of services. All are updated before it waits for
 * any.
 */
export async function scaleServices(
  session: Session,
  args: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(flags)
  const parsed = args.map(parseScale)
  const scaled: string[] = []
  await forEachItem(parsed, session, async ({ name, replicas }) => {
    const id = await scaleOne(session, name, replicas, flags)
    if (id === null) return
    scaled.push(id)
    session.io.out(`${name} scaled to ${replicas}\n`)
  })
  if (flags.detach === true) return
  await convergeEach(session, new Map(scaled.map((id) => [id, 'scale'])), options)
}

function parseScale(arg: string): { name: string; replicas: number } {
  const match = /^([^=]+)=(\d+)$/.exec(arg)
  if (match?.[1] === undefined) throw invalidValue('scale', arg, 'write it as SERVICE=REPLICAS')
  return { name: match[1], replicas: parseCount('scale', match[2] ?? '') }
}

/** Returns the service's id, or null after a dry run. */
async function scaleOne(
  session: Session,
  name: string,
  replicas: number,
  flags: object,
): Promise<string | null> {
  return retryOutOfSequence(async () => {
    const { ID, Version, Spec } = await findService(session, name)
    const spec = withReplicas(Spec, replicas)
    if (spec === null) {
      throw new CommandError(exitCodes.error, {
        what: `service ${name} cannot be scaled`,
        why: 'it is a global service, which runs one task on each node',
      })
    }
    if (!(await checkChange(session, { Services: [spec] }, flags))) return null
    printWarnings(session, await session.client.updateService(ID, Version.Index, { spec }))
    return ID
  })
}

/** `service run`: starts a run of a job, and waits for its outcome unless `--detach` is set. */
export async function runJob(session: Session, name: string, flags: WaitFlags): Promise<void> {
  await submitAndWait(session, name, flags, async ({ ID }) => {
    await session.client.call('POST /services/{}/run', ID)
    return { Warnings: null }
  })
}

/**
 * `service restart`: replaces the tasks of services by a forced update, one service after the
 * other, in the order given.
 */
export async function restartServices(
  session: Session,
  names: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  // A restart would run a job, such as a migration, so a stack's jobs are left out.
  const selected = await expandStacks(session, names, {
    appliesTo: ({ Spec, JobStatus }) => JobStatus === undefined && !isStopped(Spec.Labels),
    noun: 'running service',
  })

  // A failure or Ctrl-C ends the command, so that no further service loses its tasks.
  for (const name of selected) {
    await submitAndWait(session, name, flags, ({ ID, Version, Spec, Inactive }) => {
      if (isStopped(Spec.Labels)) {
        const advice = Inactive
          ? { why: Inactive, hint: 'deploy the stack with that service in its files' }
          : { hint: `start it with \`meshctl service start ${name}\`` }
        throw new CommandError(exitCodes.conflict, {
          what: `service ${name} is stopped`,
          ...advice,
        })
      }
      return session.client.restartService(ID, Version.Index, Spec)
    })
  }
}

/** `service rm`: removes services. */
export async function removeServices(
  session: Session,
  names: readonly string[],
  flags: object,
): Promise<void> {
  const { groups, services } = await findInStopOrder(session, names)
  const RemovedServices = [...services.values()].map(({ Spec }) => Spec.Name)
  if (!(await checkChange(session, { RemovedServices }, flags))) {
    return forEachItem(names, session, async (name) => {
      session.io.out(`remove service ${(await findService(session, name)).Spec.Name}\n`)
    })
  }

  await removeEach(groups.flat(), session, async (name) => {
    const service = await findService(session, name)
    await waitForDependents(session, service, services.values())
    await session.client.call('DELETE /services/{}', service.ID)
  })
}

/** The flags that may be combined with `--rollback`. */
const nonSpecFlags: readonly string[] = [
  'rollback',
  'accept',
  'dry-run',
  'detach',
  'quiet',
  'timeout',
  'no-resolve-image',
  'with-registry-auth',
]

/**
 * `service update`: applies the flags to a service's spec, and waits for the rollout unless
 * `--detach` is set.
 *
 * @throws CommandError (usage) if `--rollback` is combined with other flags.
 */
export async function updateService(
  session: Session,
  name: string,
  flags: WaitFlags,
): Promise<void> {
  const flagValues = new FlagValues(flags, session.io.env)
  if (flagValues.isOn('rollback') === true) {
    if (flagValues.hasOtherThan(...nonSpecFlags)) {
      throw usageError('other flags may not be combined with --rollback')
    }
    return rollBackService(session, name, flags)
  }
  await submitAndWait(session, name, withRouteCheck(flags), async ({ ID, Version, Spec }) => {
    const requested = withChosenOrder(
      Spec,
      withNotedChoices(applyFlags(Spec, flagValues), flagValues),
      flagValues,
    )
    const changed = await resolveData(session.client, withAcceptedWriters(requested, flags.accept))
    const spec = await changeNetworks(session.client, changed, flagValues)
    // Without --image, the service keeps the digest that it runs.
    const shouldPin = flagValues.has('image') || flagValues.isOn('with-registry-auth') === true
    const change = shouldPin ? await pinImage(session, spec, flagValues) : { spec }

    const risks = await findBindingRisks(session, change.spec, Spec)
    const style = { risks, validate: () => validateSpec(session, change.spec) }
    if (!(await checkChange(session, { Services: [change.spec] }, flags, style))) return 'dry-run'
    return session.client.updateService(ID, Version.Index, { ...change, isPreviewed: true })
  })
}

/**
 * `service rollback`: reverts a service to its previous spec, and waits for that unless `--detach`
 * is set.
 */
export async function rollBackService(
  session: Session,
  name: string,
  flags: RollbackFlags,
): Promise<void> {
  if (flags.data === true) {
    const service = await findService(session, name)
    const subject = {
      title: `service ${service.Spec.Name}`,
      owner: service.ID,
      services: [service],
    }
    return rollBackWithData(session, subject, flags)
  }

  const submit = async ({ ID, Version, Spec }: ApiService) => {
    if (!(await checkChange(session, { RolledBackServices: [Spec.Name] }, flags))) return 'dry-run'
    return session.client.rollBackService(ID, Version.Index, Spec, { isPreviewed: true })
  }
  await submitAndWait(session, name, flags, submit, 'rollback')
}

/**
 * Reads a service, submits a change to it, and waits for it to converge unless `--detach` is set.
 */
async function submitAndWait(
  session: Session,
  name: string,
  flags: WaitFlags,
  submit: (service: ApiService) => Promise<WriteResult | 'dry-run'>,
  change: ServiceChange = 'update',
): Promise<void> {
  const options = waitOptions(flags)
  const id = await retryOutOfSequence(async () => {
    const service = await findService(session, name)
    const result = await submit(service)
    if (result === 'dry-run') return null
    printWarnings(session, result)
    return service.ID
  })
  if (id === null) return

  session.io.out(`${name}\n`)
  if (flags.detach !== true) await converge(session, id, options, change)
}
