import { latin1 } from '../http/message/char-classes.ts'
import type { RequestHead, ResponseHead } from '../http/message/message.ts'

/** Joins the values of all fields of one name with semicolons. `name` is in lower case. */
export function valueOf(head: RequestHead | ResponseHead, name: Uint8Array): string {
  const { fields } = head
  const values: string[] = []
  for (let index = 0; index < fields.fieldCount; index++) {
    const isNamed = fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name)
    if (!isNamed || head.isHopByHop(index)) continue
    values.push(latin1(fields.bytes, fields.valueFrom(index), fields.valueTo(index)))
  }
  return values.join(';')
}
