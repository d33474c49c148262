import http.server
import json
import threading

from paxos_kv import KVStoreDict, OutcomeUnknown

entry = {"key": "n", "val": "1", "ver": 1}
lost = ""


class Node(http.server.BaseHTTPRequestHandler):
    def answer(self, status, body):
        body = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(200, entry)

    def do_POST(self):
        self.answer(200, {"session": "7.0"})

    def do_PUT(self):
        global entry, lost
        put = json.loads(self.rfile.read(int(self.headers["content-length"])))
        written = {"key": "n", **put}
        if lost:
            entry = {"not done": entry, "done": written, "overtaken": {**written, "val": "50"}}[lost]
            lost = ""
            self.answer(504, {"error": "the session is not open", "code": "session_lost"})
        elif put["ver"] > entry["ver"]:
            entry = written
            self.answer(200, entry)
        else:
            self.answer(409, entry)

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node)
threading.Thread(target=server.serve_forever, daemon=True).start()
store = KVStoreDict(f"http://127.0.0.1:{server.server_port}")
session = store.session()


def increment(what, by):
    global lost
    lost = what
    try:
        return by.update("n", lambda number: number + 1)
    except OutcomeUnknown as error:
        assert str(error)
        return "unknown"


assert increment("not done", session) == 2 and entry["ver"] == 2
assert increment("overtaken", session) == 51 and entry["ver"] == 4
assert increment("done", session) == "unknown" and entry == {"key": "n", "val": "52", "ver": 5}
try:
    session.retry()
    raise AssertionError("nobody can know")
except OutcomeUnknown:
    pass
assert increment("", session) == 53
assert increment("not done", store) == "unknown", "without a session it is not sent again"
print("done")
