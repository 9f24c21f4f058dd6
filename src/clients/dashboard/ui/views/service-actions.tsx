// The buttons that change a service. Each is confirmed in a dialog, which shows its plan and the API's error.
import type { JSX } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { ActionName, ActionPlan } from '../../server/service-actions.ts'
import { postAction } from '../api.ts'
import { countOf } from '../logic/format.ts'
import { caller, clusterName, connectionError } from '../store.ts'
import { Loading, Notice, WithCode } from './elements.tsx'

const actions: Readonly<Record<ActionName, { title: string; text: string }>> = {
  start: { title: 'Start', text: 'Its tasks start.' },
  scale: { title: 'Scale', text: 'Choose the number of replicas.' },
  restart: {
    title: 'Restart',
    text: 'Every task is replaced, in the order and at the pace of the update settings.',
  },
  run: { title: 'Run now', text: 'A new run of the job starts.' },
  wake: { title: 'Wake', text: 'Its tasks start, and it sleeps again after its idle time.' },
  promote: {
    title: 'Promote',
    text: 'The current step of the canary ends. After the last one, the old tasks are replaced.',
  },
  rollback: {
    title: 'Roll back',
    text: 'This undoes the last update or scaling. A restart, a stop and a start do not count.',
  },
}

/**
 * The buttons for what a service can do in its present state. A user with the role `reader` gets
 * none, and neither does an inactive service; the server enforces that too.
 */
export function ServiceActions({ service }: { service: ServiceSummary }): JSX.Element | null {
  const [open, setOpen] = useState<ActionName | null>(null)
  if ((caller.value?.Role ?? 'reader') === 'reader' || service.Inactive !== undefined) return null
  const button = (name: ActionName, isPossible = true): JSX.Element => (
    <button
      class="button"
      type="button"
      disabled={!isPossible || connectionError.value !== null}
      onClick={() => setOpen(name)}
    >
      {actions[name].title}
    </button>
  )

  const { IsStopped, Traffic, Mode, Job, DesiredTasks } = service
  const resume = IsStopped ? 'start' : Traffic?.IsAsleep && 'wake'
  return (
    <div class="actions">
      {resume ? button(resume) : Mode === 'replicated' && button('scale')}
      {!resume && (Job === undefined ? button('restart', DesiredTasks > 0) : button('run'))}
      {Traffic?.CanaryPercent !== undefined && button('promote')}
      {button('rollback', service.CanRollBack)}
      {open !== null && (
        <ActionDialog name={open} service={service} onClose={() => setOpen(null)} />
      )}
    </div>
  )
}

/** The response to a dialog's latest request. */
interface ActionOutcome {
  readonly plan?: ActionPlan
  /** The plan that the user had confirmed no longer holds. */
  readonly isReplanned?: boolean
  readonly error?: string
  /** Present once the action is performed. */
  readonly warnings?: readonly string[]
}

function ActionDialog(props: { name: ActionName; service: ServiceSummary; onClose: () => void }) {
  const { name, service } = props
  const { title } = actions[name]
  const dialog = useRef<HTMLDialogElement>(null)
  const [replicas, setReplicas] = useState(String(service.DesiredTasks))
  const [isSending, setIsSending] = useState(false)
  const [{ plan, isReplanned, error, warnings }, setOutcome] = useState<ActionOutcome>({})
  const close = (): void => dialog.current?.close()

  const send = async (): Promise<void> => {
    setIsSending(true)
    try {
      const fields = {
        Confirmed: plan?.ID,
        ...(name === 'scale' && { Replicas: Number(replicas) }),
      }
      const result = await postAction(service.ID, name, fields, name === 'rollback' && !plan)
      if ('Plan' in result) setOutcome({ plan: result.Plan, isReplanned: plan !== undefined })
      else if (result.Warnings?.length) setOutcome({ warnings: result.Warnings })
      else close()
    } catch (cause) {
      setOutcome({ error: errorMessage(cause) })
    }
    setIsSending(false)
  }

  useLayoutEffect(() => {
    dialog.current?.showModal()
    dialog.current?.querySelector('input')?.select()
    // A rollback that confirms no plan changes nothing, and returns its plan.
    if (name === 'rollback') void send()
  }, [])

  // An Enter that was pressed twice must not accept a risk.
  const cancel = useRef<HTMLButtonElement>(null)
  const hasRisks = (plan?.Risks.length ?? 0) > 0
  useLayoutEffect(() => {
    if (hasRisks) cancel.current?.focus()
  }, [hasRisks])

  const isDone = warnings !== undefined
  const onSubmit = (event: Event): void => {
    event.preventDefault()
    if (isDone) close()
    else if (!isSending) void send()
  }
  const onReplicas = (value: string): void => {
    setReplicas(value)
    setOutcome({})
  }

  const isPlanning = name === 'rollback' && isSending && plan === undefined
  // A request that is under way cannot be taken back, so the dialog stays to show its outcome.
  const isActing = isSending && !isPlanning
  const confirmation = hasRisks ? `${title} anyway` : title
  return (
    <dialog
      class="card"
      ref={dialog}
      aria-labelledby="action-title"
      closedby={isActing ? 'none' : 'closerequest'}
      onCancel={(event) => isActing && event.preventDefault()}
      onClose={props.onClose}
    >
      <form onSubmit={onSubmit}>
        <h2 id="action-title">
          {title} {plan?.Stack === undefined ? service.Name : `stack ${plan.Stack}`}
        </h2>
        <p>
          Cluster: <b>{clusterName.value}</b>
        </p>
        <p class="note">
          {name === 'rollback' ? describeRollback(plan) : describeAction(name, service, replicas)}{' '}
          {name === 'rollback' && service.IsStopped && 'The service stays stopped.'}
          {name === 'start' && service.Job && 'A job without a schedule runs at once.'}
        </p>
        {name === 'scale' && (
          <label>
            Replicas
            <input
              type="number"
              min={0}
              required
              value={replicas}
              onInput={({ currentTarget }) => onReplicas(currentTarget.value)}
            />
          </label>
        )}
        {isPlanning && <Loading what="the plan" />}
        {isReplanned && (
          <Notice tone="warn" title="Nothing was done, because the service has changed." isAlert>
            This is the new plan.
          </Notice>
        )}
        {plan && name === 'rollback' && <PlannedChanges changes={plan.Changes} />}
        {plan && <PlanNotices {...plan} />}
        {error !== undefined && (
          <Notice tone="bad" title="The request failed." isAlert>
            <WithCode text={error} />
          </Notice>
        )}
        {isDone && (
          <Notice tone="warn" title="Accepted with warnings:" isAlert>
            <WithCode text={warnings.join('; ')} />
          </Notice>
        )}
        <div class="actions">
          {!isDone && (
            <button
              class="button"
              type="button"
              ref={cancel}
              aria-disabled={isActing}
              onClick={() => isActing || close()}
            >
              Cancel
            </button>
          )}
          <button class="button primary" type="submit" aria-disabled={isSending}>
            {isDone ? 'Close' : isSending ? 'Sending…' : confirmation}
          </button>
        </div>
      </form>
    </dialog>
  )
}

/** Says what a rollback undoes. Only its plan tells whether that is a release or one service's update. */
function describeRollback(plan: ActionPlan | undefined): string {
  if (plan === undefined) return ''
  return plan.Stack === undefined
    ? actions.rollback.text
    : 'This undoes the last release of the whole stack, and leaves its data as it is.'
}

/** Says what an action does to this service. `replicas` is the text in the field of Scale. */
function describeAction(name: ActionName, service: ServiceSummary, replicas: string): string {
  const { StoppedReplicas, DesiredTasks } = service
  if (name === 'start' && StoppedReplicas !== undefined) {
    return `It starts with ${countOf(StoppedReplicas, 'replica')}, as before it was stopped.`
  }

  const added = Number(replicas) - DesiredTasks
  if (name !== 'scale' || !/^\d+$/.test(replicas) || added === 0) return actions[name].text
  if (added > 0) return `This starts ${countOf(added, 'more task')}.`
  return Number(replicas) === 0
    ? 'This stops every task, and the service no longer answers.'
    : `This stops ${countOf(-added, 'task')}. Open connections may finish first.`
}

function PlannedChanges({ changes }: { changes: readonly string[] }): JSX.Element {
  if (changes.length === 0) return <p>The earlier version has the same settings.</p>
  return (
    <ul class="plan" aria-label="Changes">
      {changes.map((change) => (
        <li>{change}</li>
      ))}
    </ul>
  )
}

const PlanNotices = ({ Risks, Warnings, RestorePoint }: ActionPlan): JSX.Element => (
  <>
    {Risks.map((text) => (
      <Notice tone="bad" title="Risk:" isAlert>
        <WithCode text={text} />.
      </Notice>
    ))}
    {Warnings.map((text) => (
      <Notice tone="warn" title="Warning:">
        <WithCode text={text} />.
      </Notice>
    ))}
    {RestorePoint && (
      <Notice tone="busy" title="There is a restore point.">
        This button leaves the data as it is; <WithCode text={RestorePoint} />.
      </Notice>
    )}
  </>
)
