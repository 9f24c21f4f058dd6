// A proxy with a clock adds `Date` to a response that lacks it (RFC 9110 §6.6.1), as Traefik does.
import { ascii } from '../http/message/char-classes.ts'
import { FieldName, type EditableFields } from '../http/message/editable-fields.ts'
import { indexOfField, type HeaderFields } from '../http/message/message.ts'

const dateName = new FieldName('Date')
/** The cached value of `Date`, which is encoded once a second. */
const last = { seconds: -1, value: ascii('') }

/** Whether a head has a `Date` field. */
export const hasDate = (fields: HeaderFields): boolean =>
  indexOfField(fields, dateName.lowerCase) >= 0

/**
 * Appends a `Date` field.
 *
 * @param nowMs - The wall-clock time.
 */
export function addDate(fields: EditableFields, nowMs: number): void {
  const seconds = Math.floor(nowMs / 1000)
  if (seconds !== last.seconds) {
    last.seconds = seconds
    last.value = ascii(new Date(nowMs).toUTCString())
  }
  fields.add(dateName, last.value)
}
