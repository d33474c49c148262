"""The suites get their pinned versions after Debian sid has moved on."""

import sys
import unittest
from unittest import mock

sys.path.append("tests/etcd")
import common


class Downloads(unittest.TestCase):
    def test_a_version_that_has_left_sid_comes_from_the_snapshot(self) -> None:
        mirror, wanted = "file:/debian", ("folder", "sid", ["etcd-server=1-*"], None)
        self.enterContext(mock.patch("common.setup", return_value=mirror))
        with mock.patch("common.unpack_from", side_effect=[common.Untried(), None]) as unpack:
            common.debian_unpack(*wanted)
        self.assertEqual(unpack.mock_calls, [mock.call(mirror, *wanted), mock.call(common.SID_SNAPSHOT, *wanted)])
