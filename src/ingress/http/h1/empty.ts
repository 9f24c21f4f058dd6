/** For short lists that are filled again and again: to set `length` is a call out of our code. */
export function empty(list: unknown[]): void {
  while (list.length > 0) list.pop()
}
