// Turns a service's events and log frames into lines for display.
import type { ApiEvent } from '#model/responses/system.ts'
import type { LogFrame } from '#model/formats/log-frames.ts'
import type { HealthLabel, Tone } from './health.ts'
import { abbreviateImage } from '#model/formats/image-reference.ts'

/** An event in words. */
export interface EventEntry extends HealthLabel {
  readonly atMs: number
}

const maxEvents = 100

/**
 * The tone and the verb of each task state that is worth a line. The states between creation and
 * `running` are not.
 */
const taskOutcomes = new Map<string | undefined, readonly [Tone, string]>([
  ['running', ['good', 'started']],
  ['complete', ['idle', 'completed']],
  ['shutdown', ['idle', 'stopped']],
  ['failed', ['bad', 'failed']],
  ['rejected', ['bad', 'was rejected']],
  ['orphaned', ['warn', 'was orphaned']],
])

/** Parses the body of `GET /events`, and returns the latest notable events, newest first. */
export function parseEventEntries(body: string): EventEntry[] {
  const entries = body.split('\n').flatMap((line) => {
    if (line === '') return []
    const event = JSON.parse(line) as ApiEvent
    const label = event.Type === 'task' ? describeTaskEvent(event) : describeServiceEvent(event)
    return label === null ? [] : [{ ...label, atMs: Math.round(event.timeNano / 1e6) }]
  })
  return entries.slice(-maxEvents).reverse()
}

function describeTaskEvent({ Actor: { Attributes } }: ApiEvent): HealthLabel | null {
  const outcome = taskOutcomes.get(Attributes['state.new'])
  if (outcome === undefined) return null
  const [tone, verb] = outcome
  const name = Attributes['name']?.replace(/\.[^.]+$/, '')
  const reason = tone === 'bad' && Attributes['reason'] ? `: ${Attributes['reason']}` : ''
  return { tone, text: `Task ${name} ${verb}${reason}` }
}

function describeServiceEvent({ Action, Actor: { Attributes } }: ApiEvent): HealthLabel | null {
  if (Action === 'create') return { tone: 'busy', text: 'Service created' }
  const { decision, reason } = Attributes
  if (decision !== undefined && reason !== undefined) return describeDecision(decision, reason)
  const [replicas, image, update, job] = ['replicas', 'image', 'updatestate', 'jobstate'].map(
    (name) => Attributes[`${name}.new`],
  )
  const changes = [
    replicas && `Scaled from ${Attributes['replicas.old']} to ${replicas}`,
    image && `Image changed to ${abbreviateImage(image)}`,
    update && (updateTexts.get(update) ?? update),
    job && `Job ${job}`,
  ].filter(Boolean)
  const tone = update?.endsWith('paused') || job === 'failed' ? 'warn' : 'busy'
  return { tone, text: changes.join('. ') || 'Service changed' }
}

/** Describes a decision that followed from the traffic of a service. */
export const describeDecision = (kind: string, text: string): HealthLabel => ({
  tone: kind.endsWith('failed') ? 'bad' : kind === 'canary-held' ? 'warn' : 'busy',
  text: text.charAt(0).toUpperCase() + text.slice(1),
})

const updateTexts = new Map([
  ['updating', 'Update started'],
  ['paused', 'Update paused'],
  ['completed', 'Update completed'],
  ['rollback_started', 'Rollback started'],
  ['rollback_paused', 'Rollback paused'],
  ['rollback_completed', 'Rollback completed'],
])

/** One line of a task's output. */
export interface ShownLogLine {
  readonly atMs: number
  readonly taskId: string
  readonly isStderr: boolean
  readonly text: string
}

const maxLineBytes = 4096
const utf8 = new TextDecoder()
/** ECMA-48 control sequences, such as colours. */
const controlSequences = new RegExp(String.raw`\x1b\[[0-?]*[ -/]*[@-~]`, 'g')

/** Parses a frame of a log that was requested with `timestamps` and `details`, and cuts it at `maxBytes`. */
export function parseLogFrame(
  { stream, message }: LogFrame,
  maxBytes: number = maxLineBytes,
): ShownLogLine {
  const line = utf8.decode(message.subarray(0, maxBytes))
  const [prefix = '', time = '', details = ''] = /^(\S*) (\S*) /.exec(line) ?? []
  const text = line.slice(prefix.length).replace(controlSequences, '').trimEnd()
  return {
    atMs: Date.parse(time),
    taskId: /com\.docker\.swarm\.task\.id=(\w+)$/.exec(details)?.[1] ?? '',
    isStderr: stream === 'stderr',
    text: message.length > maxBytes ? `${text}…` : text,
  }
}
