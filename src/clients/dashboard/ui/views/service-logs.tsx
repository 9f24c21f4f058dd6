// The live log of a service, or of one of its tasks.
import type { JSX } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { LogFrameDecoder } from '#model/formats/log-frames.ts'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { readStream } from '../api.ts'
import { parseLogFrame, type ShownLogLine } from '../logic/activity.ts'
import { formatClock } from '../logic/format.ts'
import { healthOfTask } from '../logic/health.ts'
import { bySlotThenNewest } from '../logic/tiles.ts'
import { repeatWhileVisible, type Polled } from '../polling.ts'
import { nodesById, tasksById } from '../store.ts'
import { Loaded, Panel } from './elements.tsx'
import { nameOfTask, type ServiceTasksProps } from './service-tasks.tsx'

const maxLines = 500
const renderIntervalMs = 250
/**
 * Most tasks whose logs are followed together, because a service's log opens a stream to each task.
 * With more tasks, the user chooses a single task.
 */
const maxFollowedTasks = 100
const maxListedTasks = 500

type NumberedLine = ShownLogLine & { readonly number: number }

/** The panel with a service's live log, a choice of task and a text filter. */
export function ServiceLogs({ service, tasks }: ServiceTasksProps): JSX.Element {
  const [chosenId, setChosenId] = useState('')
  const [filter, setFilter] = useState('')

  const listed = tasks
    .filter(({ NodeID }) => NodeID !== undefined)
    .sort(bySlotThenNewest)
    .slice(0, maxListedTasks)
  const canFollowAll = service.DesiredTasks <= maxFollowedTasks
  const task = listed.find(({ ID }) => ID === chosenId) ?? (canFollowAll ? undefined : listed[0])
  const path = task === undefined ? `/services/${service.ID}` : `/tasks/${task.ID}`
  const tail = task === undefined ? Math.ceil(maxLines / Math.max(tasks.length, 1)) : maxLines

  const controls = (
    <>
      <select
        aria-label="Task whose log is shown"
        value={task?.ID ?? ''}
        onChange={({ currentTarget }) => setChosenId(currentTarget.value)}
      >
        {canFollowAll && <option value="">All tasks</option>}
        {listed.map((each) => (
          <option key={each.ID} value={each.ID}>
            {describeTask(service, each)}
          </option>
        ))}
      </select>
      <input
        type="search"
        aria-label="Filter log lines"
        placeholder="Filter"
        value={filter}
        onInput={({ currentTarget }) => setFilter(currentTarget.value)}
      />
    </>
  )

  return (
    <Panel title="Logs" aside={controls}>
      {(canFollowAll || task !== undefined) && (
        <LogView key={path} path={path} tail={tail} filter={filter} service={service} />
      )}
    </Panel>
  )
}

/**
 * Returns a task's name with its state and time of creation. A slot has several tasks in its
 * history, so the name alone does not tell them apart.
 */
function describeTask(service: ServiceSummary, task: TaskSummary): string {
  const { text } = healthOfTask(task, nodesById.value.get(task.NodeID ?? ''))
  return `${nameOfTask(service, task)} (${text}, ${formatClock(task.CreatedAtMs)})`
}

/** Follows a log. After a reconnect, the new stream's tail replaces the lines. */
function useLog(path: string, tail: number): Polled<readonly NumberedLine[]> {
  const [log, setLog] = useState<Polled<readonly NumberedLine[]>>({})
  useEffect(() => {
    let lines: NumberedLine[] = []
    let number = 0
    let timer: ReturnType<typeof setTimeout> | undefined
    const showSoon = (): void => {
      timer ??= setTimeout(() => {
        timer = undefined
        setLog({ data: [...lines] })
      }, renderIntervalMs)
    }

    const run = (signal: AbortSignal): Promise<void> => {
      const decoder = new LogFrameDecoder()
      const received: NumberedLine[] = []
      const onChunk = (chunk: Uint8Array): void => {
        for (const frame of [...decoder.decode(chunk)].slice(-maxLines)) {
          received.push({ ...parseLogFrame(frame), number: number++ })
        }
        received.splice(0, received.length - maxLines)
        lines = received
        showSoon()
      }
      const query = `stdout=1&stderr=1&follow=1&timestamps=1&details=1&tail=${tail}`
      const reader = { hasHeartbeat: false, onOpen: showSoon, onChunk }
      return readStream(`${path}/logs?${query}`, signal, reader)
    }

    const onError = (error: string): void => setLog(({ data }) => ({ data, error }))
    const stop = repeatWhileVisible({ delayMs: 5000, run, onError })
    return () => {
      stop()
      clearTimeout(timer)
    }
  }, [])
  return log
}

function LogView(
  props: Pick<ServiceTasksProps, 'service'> & { path: string; tail: number; filter: string },
): JSX.Element {
  const log = useLog(props.path, props.tail)
  const view = useRef<HTMLDivElement>(null)
  const isAtEnd = useRef(true)

  // New lines scroll the view, unless the user has scrolled up to read.
  useLayoutEffect(() => {
    if (isAtEnd.current) view.current?.scrollTo(0, view.current.scrollHeight)
  }, [log, props.filter])
  const onScroll = ({ currentTarget }: Event): void => {
    const { scrollHeight, scrollTop, clientHeight } = currentTarget as HTMLElement
    isAtEnd.current = scrollHeight - scrollTop - clientHeight < 24
  }

  const sourceOf = ({ taskId }: ShownLogLine): string => {
    const task = tasksById.peek().get(taskId)
    return task === undefined ? taskId.slice(0, 12) : nameOfTask(props.service, task)
  }
  const wanted = props.filter.toLowerCase()

  return (
    <Loaded from={log} what="the log">
      {(lines) => {
        const shown = lines.filter(({ text }) => text.toLowerCase().includes(wanted))
        return (
          <div
            class="log"
            ref={view}
            role="log"
            aria-live="off"
            aria-label="Log lines"
            tabIndex={0}
            onScroll={onScroll}
          >
            {shown.length === 0 && (
              <span class="note">{lines.length === 0 ? 'No output yet.' : 'No line matches.'}</span>
            )}
            {shown.map((line) => (
              <div key={line.number} class={line.isStderr ? 'stderr' : undefined}>
                <span class="note wide">{formatClock(line.atMs)}</span>
                <span class="log-source">{sourceOf(line)}</span>
                <span>{line.text}</span>
              </div>
            ))}
          </div>
        )
      }}
    </Loaded>
  )
}
