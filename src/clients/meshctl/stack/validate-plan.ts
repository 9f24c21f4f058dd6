// Lets the API check a plan before anything is changed.
import { mapReferences } from '#model/secrets/data-reference.ts'
import { ClientError, isTransient } from '../../api-client/client-error.ts'
import { positionOfError } from '../../compose/stack/error-position.ts'
import type { StackPlan } from '../../compose/stack/plan.ts'
import { Diagnostics, type SourcePosition } from '../../compose/syntax/diagnostics.ts'
import type { Session } from '../session/session.ts'
import { orFail } from './stack-files.ts'

/**
 * Validates the new networks, and the new and changed services.
 *
 * @throws CommandError that lists the API's errors, each with its position in the files.
 */
export async function validatePlan(
  { client, io }: Session,
  plan: StackPlan,
  { prunes, isConfined }: { readonly prunes: boolean; readonly isConfined: boolean },
): Promise<void> {
  const diagnostics = new Diagnostics()
  const report = (error: unknown, locate: (what: string) => SourcePosition): void => {
    if (!(error instanceof ClientError) || error.fault.kind !== 'refused' || isTransient(error)) {
      throw error
    }
    const { what, why, hint } = error.fault
    diagnostics.error(locate(what), [what, why, hint].filter(Boolean).join('; '))
  }

  // A releaser may neither create nor validate a network. The API refuses the service that joins it.
  for (const { spec, at } of isConfined ? [] : plan.networks) {
    if (spec !== null) {
      await client
        .call('POST /mesh/networks/validate', { body: { ...spec, Driver: 'overlay' } })
        .catch((error) => report(error, () => at))
    }
  }

  const changed = plan.services.filter(({ action }) => action !== 'keep')
  const removed = prunes ? plan.orphans.map(({ ID }) => ID) : []
  const others = {
    NewNetworks: plan.networks.map(({ name }) => name),
    ChangedServices: [...removed, ...changed.map(({ id }) => id)],
  }
  for (const { spec, written } of changed) {
    // A reference needs an id, which a secret or config does not have before it is created.
    const Spec = mapReferences(spec, (_kind, _name, id) => ({ id: id || 'new' }))
    await client
      .call('POST /mesh/services/validate', { body: { Spec, ...others } })
      .catch((error) => report(error, (what) => positionOfError(written, what)))
  }

  orFail(io, diagnostics, plan)
}
