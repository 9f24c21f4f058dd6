// The check before a change, which every command that can change routes or guards runs first.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { uncheckedRisk } from '#model/access/risk.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { AccessPreview, AccessProposal } from '#model/responses/access.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { isConfirmed, printWarnings, type Session } from '../session/session.ts'
import { previewAccess, printAccessChanges } from './preview.ts'
import { describeRisk, refusalFor, type NamedRisk } from './risk-texts.ts'

/** How a command differs from the usual check. */
interface CheckStyle {
  /**
   * Where it lists what opens and closes. The default is standard error, because scripts read the
   * output of Docker's commands. A dry run always uses standard output.
   */
  readonly listsOn?: 'out' | 'err' | 'none'
  /** Risks are only warnings, because nobody is there to answer. */
  readonly isUnattended?: boolean
  /** Throws if the API would refuse the change. It runs first if the command may end without a write. */
  readonly validate?: () => Promise<unknown>
  /** The risks that the command has found itself. */
  readonly risks?: readonly NamedRisk[]
}

/**
 * Shows what a change opens and closes, and decides whether the command goes on. Each risk needs
 * `--accept` or an answer at the terminal. The check takes no lock.
 *
 * @param options - The command's flags, with those of `checkOptions`.
 * @returns False for a dry run.
 * @throws CommandError (conflict) for a risk that is not accepted, also in a dry run.
 */
export async function checkChange(
  session: Session,
  proposal: AccessProposal,
  options: object,
  { listsOn = 'err', isUnattended = false, validate, risks: own = [] }: CheckStyle = {},
): Promise<boolean> {
  const { io } = session
  const flags = new FlagValues(options, io.env)
  const isDryRun = flags.isOn('dry-run') === true
  const Services = proposal.Services?.map(checkedPartOf) ?? []
  const preview = await previewAccess(session, { ...proposal, Services }, uncheckedPreview)
  if (isDryRun || preview.Risks.length > 0) await validate?.()

  const stream = isDryRun ? 'out' : flags.isOn('quiet') ? 'none' : listsOn
  const lines = preview.Changes.map(({ Text }) => Text)
  if (stream !== 'none') printAccessChanges(io, lines, stream)
  printWarnings(session, preview)

  const previewed = preview.Risks.map((it) => ({ id: it.ID, text: it.Text, remedy: it.Remedy }))
  const risks = [...previewed, ...own]
  const open = isUnattended ? [] : risks.filter(({ id }) => !flags.texts('accept')?.includes(id))
  // Standard input has ended if the command has read its file from there.
  const asks = open.length > 0 && !isDryRun && io.isTerminal && !io.input().readableEnded
  const shown = asks ? risks : risks.filter((it) => !open.includes(it))
  printWarnings(session, { Warnings: shown.map((it) => oneLine(describeRisk(it))) })

  if (open.length === 0) return !isDryRun
  if (asks && (await isConfirmed(session, 'Continue?'))) return true
  throw refusalFor(open)
}

function uncheckedPreview(reason: string): AccessPreview {
  const { id, text } = uncheckedRisk(reason)
  return { Changes: [], Warnings: [], Risks: [{ ID: id, Text: text }] }
}

/** Reduces a spec to the parts that decide access, or where its data is. */
function checkedPartOf(spec: ServiceSpec): ServiceSpec {
  const { Mode, TaskTemplate } = spec
  const { Placement = {} } = TaskTemplate
  const { Image, Mounts } = TaskTemplate.ContainerSpec
  const part = accessPartOf(spec)
  const ContainerSpec = { Image, ...(Mounts && { Mounts }) }
  return {
    ...part,
    ...(Mode && { Mode }),
    TaskTemplate: { ...part.TaskTemplate, ContainerSpec, Placement },
  }
}

/** Reduces a spec to the parts that decide access. */
export function accessPartOf({
  Name,
  Labels = {},
  EndpointSpec = {},
  TaskTemplate,
}: ServiceSpec): ServiceSpec {
  const { ContainerSpec, Networks = [] } = TaskTemplate
  const task = { ContainerSpec: { Image: ContainerSpec.Image }, Networks }
  return { Name, Labels, EndpointSpec, TaskTemplate: task }
}
