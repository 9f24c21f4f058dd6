// Prints a plan, asks, and runs its steps.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { refusalFor } from '../access/risk-texts.ts'
import { CommandError, exitCodes, formatError, toCommandError } from '../session/command-error.ts'
import { confirm, type CliIo, type Session } from '../session/session.ts'
import { mergeConcerns, type Plan, type Risk, type Step } from './plan.ts'

/** The flags that both imports have. */
export interface PlanFlags {
  readonly accept?: readonly string[]
  readonly dryRun?: boolean
  readonly yes?: boolean
}

/** Prints the steps below `title`, then the notes and the accepted risks. */
export function printPlan(io: CliIo, title: string, plan: Plan<never>, flags: PlanFlags): void {
  const print = (heading: string, lines: readonly string[]): void => {
    if (lines.length > 0) io.out(`${[heading, ...lines.map(oneLine)].join('\n  ')}\n`)
  }
  const { notes, risks } = mergeConcerns([plan])
  const steps = plan.steps.flatMap((step) => step.describe)
  const accepted = risks.filter(({ id }) => flags.accept?.includes(id)).map(({ text }) => text)

  print(title, steps)
  print('What will differ:', notes)
  print('Accepted risks:', accepted)
}

/**
 * Decides whether a printed plan runs, and asks unless `--yes` is given.
 *
 * @returns False for a dry run.
 * @throws CommandError for an obstacle, a risk that is not accepted, or a refusal by the operator.
 */
export async function approvePlan(
  session: Session,
  plan: Plan<never>,
  flags: PlanFlags,
): Promise<boolean> {
  const { obstacles, risks } = mergeConcerns([plan])
  const open = openRisksOf(risks, flags)
  if (obstacles.length + open.length > 0) throw refusalFor(open, obstacles)

  if (flags.dryRun) {
    session.io.out('This was a dry run, so nothing was changed.\n')
    return false
  }
  const hasChanges = plan.steps.some((step) => step.describe.length > 0)
  if (hasChanges && !flags.yes) await confirm(session, 'Continue?')
  return true
}

/** Returns the risks that the operator has not accepted. */
export const openRisksOf = (risks: readonly Risk[], { accept = [] }: PlanFlags): Risk[] =>
  risks.filter(({ id }) => !accept.includes(id))

/** What a failed run does and says. */
export interface RunOptions {
  /** Whether this is the way back, which never undoes itself. */
  readonly isBack: boolean
  /** The state after all steps are undone, such as "Traefik serves the sites". */
  readonly undone: string
  /** Waits for that state. A Traefik that has just started listens before it has read its routes. */
  readonly awaitUndone?: () => Promise<void>
  /** How to finish or revert a move that has stopped halfway. */
  readonly resumeHint: string
}

/**
 * Applies steps in order. If a step fails, it and the steps before it are undone in reverse order,
 * except on the way back and after Ctrl-C.
 *
 * @throws CommandError with the code `rolledBack` only if every step was undone.
 */
export async function runSteps<Context>(
  io: CliIo,
  steps: readonly Step<Context>[],
  context: Context,
  options: RunOptions,
): Promise<void> {
  const begun: Step<Context>[] = []
  try {
    for (const step of steps) {
      begun.push(step)
      await step.apply(context)
    }
  } catch (error) {
    const failure = toCommandError(error)
    const { exitCode, text } = failure
    if (options.isBack || exitCode === exitCodes.interrupted) {
      const hint = [text.hint, options.resumeHint].filter(Boolean).join('; ')
      throw new CommandError(exitCode, { ...text, hint })
    }

    io.err(formatError(failure))
    const why = await undoSteps(begun, context)
    if (why === null) {
      await options.awaitUndone?.()
      const what = `the move failed, and ${options.undone}`
      throw new CommandError(exitCodes.rolledBack, { what })
    }
    throw new CommandError(exitCode === exitCodes.rolledBack ? exitCodes.error : exitCode, {
      what: 'the move failed, and was not undone completely',
      why,
      hint: options.resumeHint,
    })
  }
}

/**
 * Undoes steps in reverse order, and returns why it has stopped early, or null. It skips no step,
 * because undoing a stop without undoing the later start would give a volume two writers.
 */
async function undoSteps<Context>(
  steps: readonly Step<Context>[],
  context: Context,
): Promise<string | null> {
  try {
    for (const step of steps.toReversed()) {
      const why = await step.whyFinal?.(context)
      if (why) return why
      await step.undo?.(context)
    }
    return null
  } catch (error) {
    return toCommandError(error).message
  }
}
