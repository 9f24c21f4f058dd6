import { hash } from 'node:crypto'
import type { StickyCookie } from '#model/edge/route-model.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { FieldName, fieldValue, type EditableFields } from '../http/message/editable-fields.ts'

const cookieName = new FieldName('Cookie')

/** The task ids by cookie value, for each list of endpoints. */
const tasksByValue = new WeakMap<readonly Endpoint[], ReadonlyMap<string, string>>()

/**
 * Returns the cookie value for a task. It is the same on every node, and does not reveal the task's
 * id.
 */
const valueOf = (task: string): string => hash('sha256', task).slice(0, 16)

/** Returns the task that the request's cookie names, or null if that is none of `endpoints`. */
export function stickyTaskOf(
  request: EditableFields,
  { name }: StickyCookie,
  endpoints: readonly Endpoint[],
): string | null {
  const tasks = tasksByValue.getOrInsertComputed(
    endpoints,
    () => new Map(endpoints.map(({ task }) => [valueOf(task), task])),
  )
  for (const pair of request.values(cookieName).join(';').split(';')) {
    const cookie = pair.trim()
    const task = cookie.startsWith(`${name}=`) && tasks.get(cookie.slice(name.length + 1))
    if (task) return task
  }
  return null
}

/**
 * Returns the value of the Set-Cookie field that binds a client to `task`.
 *
 * @throws Error if the cookie's name or attributes contain a control character.
 */
export const stickyCookieValue = ({ name, attributes }: StickyCookie, task: string): Uint8Array =>
  fieldValue(`${name}=${valueOf(task)}${attributes}`)
