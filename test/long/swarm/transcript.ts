// Records the responses of one side, and compares two such records field by field.
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { isJsonObject } from '#mesh/base/json.ts'

/** A response. A body that is not JSON is a string. */
export interface SideReply<Body> {
  readonly status: number
  readonly body: Body
}

/** The fields that the scenarios read from a response. */
export interface ReadObject {
  readonly ID: string
  readonly Id: string
  readonly Version: { readonly Index: number }
  readonly Spec: Readonly<Record<string, unknown>>
}

/** The requests of one scenario to Swarm or to meshd. */
export class Transcript {
  /** Step → field → value as JSON. */
  readonly steps = new Map<string, Map<string, string>>()
  readonly #socketPath: string

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  /** Sends a request such as `GET /services` without recording it. */
  async send<Body = ReadObject>(line: string, body?: unknown): Promise<SideReply<Body>> {
    const [method, path] = line.split(' ')
    const headers = { 'Content-Type': 'application/json' }
    const options = { socketPath: this.#socketPath, method, path: `/v1.50${path}`, headers }
    const { status, received } = await new Promise<{ status: number; received: string }>(
      (resolve, reject) => {
        const call = request({ ...options, agent: false }, (response) => {
          const code = response.statusCode ?? 0
          text(response).then((all) => resolve({ status: code, received: all }), reject)
        })
        call.once('error', reject).end(body === undefined ? undefined : JSON.stringify(body))
      },
    )
    return { status, body: (/^[[{"]/.test(received) ? JSON.parse(received) : received) as Body }
  }

  /** Sends a request, and records the status with the body or the error's `message`. */
  async step<Body = ReadObject>(
    name: string,
    line: string,
    body?: unknown,
  ): Promise<SideReply<Body>> {
    const reply = await this.send<Body>(line, body)
    const { message } = reply.body as { readonly message?: string }
    this.record(name, reply.status < 300 ? reply.body : { message }, reply.status)
    return reply
  }

  record(name: string, value: unknown, status = 200): void {
    if (this.steps.has(name)) throw new Error(`two steps are named ${name}`)
    this.steps.set(name, new Map([['status', String(status)], ...fieldsOf(value, '')]))
  }

  /** Reads the object at `path`, and records the update to the spec that `change` returns. */
  async update(
    name: string,
    path: string,
    change: (spec: ReadObject['Spec']) => unknown,
    query = '',
  ): Promise<void> {
    const { ID, Version, Spec } = (await this.send(`GET ${path}`)).body
    const target = path === '/swarm' ? path : path.replace(/[^/]+$/, ID)
    await this.step(name, `POST ${target}/update?version=${Version.Index}${query}`, change(Spec))
  }
}

function fieldsOf(value: unknown, path: string): [string, string][] {
  const entries = typeof value === 'object' && value !== null ? Object.entries(value) : []
  if (entries.length === 0) return [[path || 'body', mask(path, JSON.stringify(value ?? null))]]
  const nameOf = (key: string): string => (isJsonObject(value) ? mask('', key) : key)
  return entries.flatMap(([key, inner]) => fieldsOf(inner, path ? `${path}.${nameOf(key)}` : key))
}

/** Fields whose values belong to one cluster or one process. Only their presence is compared. */
const individualFields =
  /(?:Version\.Index|JobIteration\.Index|\.PID|TrustRoot|CertIssuer\w+|JoinTokens\.\w+|Hostname$(?<=Description\.Hostname))$/

/** Hides ids, times and allocated addresses. The scenarios choose theirs from 192.168.0.0/16. */
function mask(path: string, json: string): string {
  if (individualFields.test(path)) return 'any'
  return json
    .replace(/\b(?:[0-9a-f]{64}|[0-9a-z]{25})\b/g, 'ID')
    .replace(/\b2\d{3}-\d\d-\d\dT[\d:.]+Z/g, 'TIME')
    .replace(/\b(?:10|198)(?:\.\d+){3}(?:\/\d+)?/g, 'IP')
}

/** A field that the two sides answered differently. A missing one has the value `absent`. */
interface FieldDifference {
  readonly step: string
  readonly field: string
  readonly swarm: string
  readonly mesh: string
}

/** If the status of a step differs, that is its only difference. Steps of one side only follow from it. */
export function compare(swarm: Transcript, mesh: Transcript): FieldDifference[] {
  return [...swarm.steps].flatMap(([step, theirs]) => {
    const ours = mesh.steps.get(step)
    if (ours === undefined) return []
    const isSameStatus = theirs.get('status') === ours.get('status')
    const fields = isSameStatus ? new Set([...theirs.keys(), ...ours.keys()]) : ['status']
    return [...fields]
      .map((field) => ({
        step,
        field,
        swarm: theirs.get(field) ?? 'absent',
        mesh: ours.get(field) ?? 'absent',
      }))
      .filter((found) => found.swarm !== found.mesh)
  })
}
