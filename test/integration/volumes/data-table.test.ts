// One row of each kind of data and of each condition. `test/long/volumes` has the whole table.
import { testRow } from '#test/support/volumes/data-table.ts'

testRow('a plain volume', 'with a mount inside')
testRow("a project's folder", 'as usual')
testRow('_data as a link', "behind a user's link")
testRow('_data as a mount point', 'with an unmounted disk')
testRow('o=bind', 'with files that only the task sees')
testRow('a kept folder', 'with a full disk')
testRow('a kept file', 'as usual')
testRow('excluded parts', 'as usual')
testRow('an included mount', "behind a user's link")
