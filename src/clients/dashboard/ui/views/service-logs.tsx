// The live log of a service, or of one of its tasks.
import type { JSX } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { isId } from '#mesh/base/ids.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { LogFrameDecoder } from '#model/formats/log-frames.ts'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { readStream } from '../api.ts'
import { downloadLog, isChosenLine, isLogEmpty, logTarget, type ChosenLog } from '../log-source.ts'
import { parseLogFrame, type ShownLogLine } from '../logic/activity.ts'
import { formatClock } from '../logic/format.ts'
import { hasEnded, healthOfTask } from '../logic/health.ts'
import { bySlotThenNewest } from '../logic/tiles.ts'
import { repeatWhileVisible, type Polled } from '../polling.ts'
import { nodesById, page, tasksById } from '../store.ts'
import { Elided, Loaded, Notice, Panel, WithCode } from './elements.tsx'
import { nameOfTask, slotOf, type ServiceTasksProps } from './service-tasks.tsx'

const maxLines = 1000
/**
 * The tails that the page leaves room for beside those of the known tasks. A node sends less than two of
 * its latest removed tasks, and one of the first failure, whose lines would be the first to be dropped.
 */
const removedTails = 3
const renderIntervalMs = 250
/**
 * Most tasks whose logs are followed together, because a service's log opens a stream to each task.
 * With more tasks, the user chooses a single task.
 */
const maxFollowedTasks = 100
const maxListedTasks = 500

const maxAgesMs = new Map([
  ['Any time', null],
  ['Last 5 minutes', 5 * 60_000],
  ['Last hour', 3_600_000],
  ['Last 24 hours', 24 * 3_600_000],
])

type NumberedLine = ShownLogLine & { readonly number: number }

/** The panel with a service's live log, a choice of task and time, a text filter and a download. */
export function ServiceLogs({ service, tasks }: ServiceTasksProps): JSX.Element {
  const [chosenId, setChosenId] = useState(page.value?.task ?? '')
  const [loggedIds, setLoggedIds] = useState<ReadonlySet<string>>(new Set())
  const [period, setPeriod] = useState('Any time')
  const [filter, setFilter] = useState('')
  const download = useDownload()

  const listed = tasks
    .filter(({ NodeID }) => NodeID !== undefined)
    .sort(bySlotThenNewest)
    .slice(0, maxListedTasks)
  const canFollowAll = service.DesiredTasks <= maxFollowedTasks
  const removedIds = [...new Set([...loggedIds, chosenId])].filter(
    (id) => canFollowAll && isId(id) && !tasksById.value.has(id),
  )
  const removedTask = removedIds.find((id) => id === chosenId)
  const task = listed.find(({ ID }) => ID === chosenId) ?? (canFollowAll ? undefined : listed[0])
  const chosen: ChosenLog = {
    path: task === undefined ? `/services/${service.ID}` : `/tasks/${task.ID}`,
    removedTask,
    hasEnded: () => {
      const known = tasksById.peek().get(task?.ID ?? '')
      return known !== undefined && hasEnded(known)
    },
    maxAgeMs: maxAgesMs.get(period) ?? null,
    sourceOf: ({ taskId }) => nameOfSource(service, taskId),
  }
  const fileName = `${task === undefined ? service.Name : nameOfTask(service, task)}.log`
  const tail =
    (task ?? removedTask) ? maxLines : Math.ceil(maxLines / (tasks.length + removedTails))
  const onTaskIds = (ids: ReadonlySet<string>): void =>
    setLoggedIds((known) =>
      ids.isSubsetOf(known) ? known : new Set([...known.union(ids)].slice(-maxListedTasks)),
    )

  const controls = (
    <>
      <select
        aria-label="Task whose log is shown"
        value={task?.ID ?? removedTask ?? ''}
        onChange={({ currentTarget }) => setChosenId(currentTarget.value)}
      >
        {canFollowAll && <option value="">All tasks</option>}
        {listed.map((each) => (
          <option key={each.ID} value={each.ID}>
            {describeTask(each)}
          </option>
        ))}
        {removedIds.map((id) => (
          <option key={id} value={id}>
            {nameOfSource(service, id)} (removed)
          </option>
        ))}
      </select>
      <select
        aria-label="Time range"
        value={period}
        onChange={({ currentTarget }) => setPeriod(currentTarget.value)}
      >
        {[...maxAgesMs.keys()].map((name) => (
          <option value={name}>{name}</option>
        ))}
      </select>
      <input
        type="search"
        aria-label="Filter log lines"
        placeholder="Filter"
        value={filter}
        onInput={({ currentTarget }) => setFilter(currentTarget.value)}
      />
      <button
        class="button"
        type="button"
        title="The page shows the latest lines. The file has all lines of these tasks and this time."
        disabled={download.isRunning}
        onClick={() => download.start(chosen, fileName)}
      >
        {download.isRunning ? 'Downloading…' : 'Download'}
      </button>
    </>
  )

  return (
    <Panel title="Logs" aside={controls}>
      {download.error !== null && (
        <Notice tone="warn" title="Cannot download the log." isAlert>
          <WithCode text={download.error} />
        </Notice>
      )}
      {(canFollowAll || task !== undefined) && (
        <LogView
          key={[chosen.path, removedTask, period].join()}
          chosen={chosen}
          tail={tail}
          filter={filter}
          onTaskIds={onTaskIds}
        />
      )}
    </Panel>
  )
}

/**
 * Returns a task's slot with its state and time of creation, because a slot has several tasks in its
 * history. The service's name would leave a phone no room for these.
 */
function describeTask(task: TaskSummary): string {
  const { text } = healthOfTask(task, nodesById.value.get(task.NodeID ?? ''))
  return `Task ${slotOf(task)} (${text}, ${formatClock(task.CreatedAtMs)})`
}

/** Returns a task's name, or the start of its id if it was removed. */
function nameOfSource(service: ServiceSummary, taskId: string): string {
  const task = tasksById.peek().get(taskId)
  return task === undefined ? taskId.slice(0, 12) : nameOfTask(service, task)
}

/** Holds the state of a download, which ends when the user leaves the panel. */
function useDownload() {
  const [isRunning, setRunning] = useState(false)
  const [error, setError] = useState<string | null>(null)
  const [leaving] = useState(() => new AbortController())
  useEffect(() => () => leaving.abort(), [])

  const start = (log: ChosenLog, fileName: string): void => {
    setRunning(true)
    setError(null)
    void downloadLog(log, fileName, leaving.signal)
      .catch((cause: unknown) => setError(errorMessage(cause)))
      .finally(() => setRunning(false))
  }
  return { isRunning, error, start }
}

/** Follows a log. After a reconnect, the new stream's tail replaces the lines. That of an ended task is read once. */
function useLog(chosen: ChosenLog, tail: number): Polled<readonly NumberedLine[]> {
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

    const onError = (error: string): void => setLog(({ data }) => ({ data, error }))

    let isComplete = false
    const run = async (signal: AbortSignal): Promise<void> => {
      if (isComplete) return
      const isLast = chosen.hasEnded()
      const decoder = new LogFrameDecoder()
      const received: NumberedLine[] = []
      const onChunk = (chunk: Uint8Array): void => {
        for (const frame of [...decoder.decode(chunk)].slice(chosen.removedTask ? 0 : -maxLines)) {
          const line = { ...parseLogFrame(frame), number: number++ }
          if (isChosenLine(chosen, line)) received.push(line)
        }
        received.splice(0, received.length - maxLines)
        lines = received
        showSoon()
      }
      // A stream opens before the nodes have read their logs, so its silence does not show that there is no output.
      const showUnlessLoading = async (): Promise<void> => {
        await new Promise((resolve) => setTimeout(resolve, renderIntervalMs))
        if (lines.length > 0 || (await isLogEmpty(chosen, signal))) showSoon()
      }
      const onOpen = (): void =>
        void showUnlessLoading().catch(
          (cause: unknown) => signal.aborted || onError(errorMessage(cause)),
        )
      const reader = { hasHeartbeat: false, onOpen, onChunk }
      await readStream(logTarget(chosen, { follow: '1', tail: String(tail) }), signal, reader)
      isComplete = isLast
    }

    const stop = repeatWhileVisible({ delayMs: 5000, run, onError })
    return () => {
      stop()
      clearTimeout(timer)
    }
  }, [])
  return log
}

/** The name of a line's task. A phone shows only the part from the last dot on, such as the slot. */
const LogSource = ({ name }: { name: string }): JSX.Element => (
  <span class="log-source" title={name}>
    <Elided text={name} tailLength={name.length - name.lastIndexOf('.')} />
  </span>
)

interface LogViewProps {
  readonly chosen: ChosenLog
  readonly tail: number
  readonly filter: string
  /** Gets the ids of the tasks whose lines are shown. Only the log knows the removed tasks. */
  readonly onTaskIds: (ids: ReadonlySet<string>) => void
}

function LogView(props: LogViewProps): JSX.Element {
  const log = useLog(props.chosen, props.tail)
  useEffect(() => props.onTaskIds(new Set(log.data?.map(({ taskId }) => taskId))), [log.data])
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

  const emptyText = props.chosen.maxAgeMs === null ? 'No output yet.' : 'No output in this time.'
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
              <span class="note">{lines.length === 0 ? emptyText : 'No line matches.'}</span>
            )}
            {shown.map((line) => (
              <div key={line.number} class={line.isStderr ? 'stderr' : undefined}>
                <span class="note">{formatClock(line.atMs)}</span>
                <LogSource name={props.chosen.sourceOf(line)} />
                <span>{line.text}</span>
              </div>
            ))}
          </div>
        )
      }}
    </Loaded>
  )
}
