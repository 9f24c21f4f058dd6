// Keeps `service update` from giving data two writers. A service may be start-first only by the
// default of `stack deploy`, which its operator has never seen.
import type { ServiceSpec } from '#model/docker.ts'
import { classifyMounts, writesData } from '#model/volumes/mounts.ts'
import type { FlagValues } from '../flags/flag-values.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { releaseNumberOf } from '#model/service.ts'
import { defaultRestartLabel } from '#model/default-restart.ts'
import { withChoice } from '#model/deploy-notes.ts'

/** Notes the settings that flags have chosen for a stack's service, so that they never count as defaults. */
export function withNotedChoices(updated: ServiceSpec, flags: FlagValues): ServiceSpec {
  if (releaseNumberOf(updated) === 0) return updated
  const { [defaultRestartLabel]: _default, ...Labels } = updated.Labels ?? {}
  const spec = flags.text('restart-condition') ? { ...updated, Labels } : updated
  const isStartFirst = flags.text('update-order') === 'start-first'
  const ordered = isStartFirst ? withChoice(spec, 'start-first') : spec
  return flags.text('update-failure-action') === 'rollback'
    ? withChoice(ordered, 'rollback')
    : ordered
}

const writtenMountsOf = (spec: ServiceSpec): string[] =>
  classifyMounts(spec)
    .filter(writesData)
    .map(({ source }) => source)

/**
 * Returns the spec to submit for an update from `current` to `next`. If the update adds a writable
 * mount and leaves the service stop-first, its rollbacks become stop-first too.
 *
 * @throws CommandError (usage) if a start-first service gets such a mount without `--update-order`.
 */
export function withChosenOrder(
  current: ServiceSpec,
  next: ServiceSpec,
  flags: FlagValues,
): ServiceSpec {
  const known = writtenMountsOf(current)
  const added = writtenMountsOf(next).find((source) => !known.includes(source))
  if (added === undefined) return next

  if (current.UpdateConfig?.Order === 'start-first' && !flags.has('update-order')) {
    throw new CommandError(exitCodes.usage, {
      what: `a writable mount for service ${current.Name} needs --update-order`,
      why: `the service is start-first, so an old and a new task would write to ${added} at the same time`,
      hint: 'add `--update-order stop-first`, or `--update-order start-first` if the program allows two writers',
    })
  }

  const { UpdateConfig, RollbackConfig } = next
  const followsUpdate = UpdateConfig?.Order !== 'start-first' && !flags.has('rollback-order')
  if (!followsUpdate || RollbackConfig?.Order !== 'start-first') return next
  return { ...next, RollbackConfig: { ...RollbackConfig, Order: 'stop-first' } }
}
