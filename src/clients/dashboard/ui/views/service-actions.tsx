// Scale, restart, wake, promote and roll back. Each is confirmed in a dialog, which also shows the API's error.
import type { JSX } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { post } from '../api.ts'
import { caller, clusterName, connectionError } from '../store.ts'
import { Notice } from './elements.tsx'

const actions = {
  scale: { title: 'Scale', text: 'Surplus tasks finish their connections before they stop.' },
  restart: {
    title: 'Restart',
    text: 'Every task is replaced, in the order and at the pace of the update settings.',
  },
  run: {
    title: 'Run now',
    text: 'A new run of the job starts. It may replace one that is in progress.',
  },
  wake: { title: 'Wake', text: 'Its tasks start, and it sleeps again after its idle time.' },
  promote: {
    title: 'Promote',
    text: 'The current step of the canary ends. After the last one, the old tasks are replaced.',
  },
  rollback: {
    title: 'Roll back',
    text: 'The service returns to its spec before the last change. Scaling and restarting count as changes.',
  },
} as const

type ActionName = keyof typeof actions

/**
 * The buttons that scale, restart, wake, promote or roll back a service. A user with the role
 * `reader` gets none; the server enforces that too.
 */
export function ServiceActions({ service }: { service: ServiceSummary }): JSX.Element | null {
  const [open, setOpen] = useState<ActionName | null>(null)
  if ((caller.value?.Role ?? 'reader') === 'reader') return null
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
  return (
    <div class="actions">
      {service.Mode === 'replicated' && button('scale')}
      {button(service.Job === undefined ? 'restart' : 'run')}
      {service.Traffic?.IsAsleep && button('wake')}
      {service.Traffic?.CanaryPercent !== undefined && button('promote')}
      {button('rollback', service.CanRollBack)}
      {open !== null && (
        <ActionDialog name={open} service={service} onClose={() => setOpen(null)} />
      )}
    </div>
  )
}

function ActionDialog(props: { name: ActionName; service: ServiceSummary; onClose: () => void }) {
  const { name, service } = props
  const { title, text } = actions[name]
  const dialog = useRef<HTMLDialogElement>(null)
  const [replicas, setReplicas] = useState(String(service.DesiredTasks))
  const [isSending, setIsSending] = useState(false)
  const [result, setResult] = useState<{ error?: string; warnings?: readonly string[] }>({})

  useLayoutEffect(() => {
    dialog.current?.showModal()
    dialog.current?.querySelector('input')?.select()
  }, [])
  const close = (): void => dialog.current?.close()

  const send = async (): Promise<void> => {
    setIsSending(true)
    try {
      const body = name === 'scale' ? { Replicas: Number(replicas) } : {}
      // As in Swarm, a forced update runs a job again.
      const action = name === 'run' ? 'restart' : name
      const warnings = await post(`/services/${service.ID}/${action}`, body)
      if (warnings.length === 0) close()
      else setResult({ warnings })
    } catch (error) {
      setResult({ error: errorMessage(error) })
    }
    setIsSending(false)
  }

  const isDone = result.warnings !== undefined
  const onSubmit = (event: Event): void => {
    event.preventDefault()
    if (isDone) close()
    else if (!isSending) void send()
  }

  return (
    <dialog class="card" ref={dialog} aria-labelledby="action-title" onClose={props.onClose}>
      <form onSubmit={onSubmit}>
        <h2 id="action-title">
          {title} {service.Name}
        </h2>
        <p>
          Cluster: <b>{clusterName.value}</b>
        </p>
        <p class="note">{text}</p>
        {name === 'scale' && (
          <label>
            Replicas
            <input
              type="number"
              min={0}
              required
              value={replicas}
              onInput={({ currentTarget }) => setReplicas(currentTarget.value)}
            />
          </label>
        )}
        {result.error !== undefined && (
          <Notice tone="bad" title="The request failed." isAlert>
            {result.error}
          </Notice>
        )}
        {isDone && (
          <Notice tone="warn" title="Accepted with warnings:" isAlert>
            {result.warnings?.join('; ')}
          </Notice>
        )}
        <div class="actions">
          {!isDone && (
            <button class="button" type="button" onClick={close}>
              Cancel
            </button>
          )}
          <button class="button primary" type="submit" aria-disabled={isSending}>
            {isDone ? 'Close' : isSending ? 'Sending…' : title}
          </button>
        </div>
      </form>
    </dialog>
  )
}
