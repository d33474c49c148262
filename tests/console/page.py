"""The browser of the Explorer's test and the journeys of etcd's, for the console."""

import os
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "spec/tests"), str(ROOT / "tests/etcd")]

from browser import until, window  # noqa: E402
from common import expect, main  # noqa: E402
from launcher import FAILURES, PROGRAMS, Cluster  # noqa: E402
from links import Links  # noqa: E402

__all__ = [
    "FAILURES", "PROGRAMS", "ROOT", "Cluster", "Links", "colours", "expect", "inspect", "main", "shows", "until",
    "window",
]

# What reaches beyond the window, or would have to be scrolled sideways.
CUT_OFF = """
    const isCut = (it) => it.getBoundingClientRect().right > innerWidth || it.scrollWidth > it.clientWidth + 1;
    const all = [...document.querySelectorAll('body *:not(input, option, svg, svg *)')];
    return all.filter((it) => it.checkVisibility() && isCut(it)).map((it) => it.outerHTML.slice(0, 100));"""

# For each visible element in green, amber or red: its colour, its text, and if it shows health.
COLOURED = """
    function nameOf(colour) {
      const [red, green, blue, alpha = 1] = (colour.match(/[\\d.]+/g) ?? [0, 0, 0]).map(Number);
      const isGrey = Math.max(red, green, blue) - Math.min(red, green, blue) < 40;
      if (!alpha || isGrey || blue > Math.max(red, green)) return null;
      return green > red ? 'green' : green - blue > (red - blue) / 3 ? 'amber' : 'red';
    }
    const health = '.health, #summary b, #stale, #findings .tag, #members b, #charts :is(.warning, .critical)';
    return [...document.querySelectorAll(arguments[0])].filter((it) => it.checkVisibility()).flatMap((it) => {
      const {color, backgroundColor, borderLeftColor, stroke} = getComputedStyle(it);
      const colour = [color, backgroundColor, borderLeftColor, stroke].map(nameOf).find(Boolean);
      return colour ? [[colour, it.textContent, Boolean(it.closest(health))]] : [];
    });"""


def colours(browser, place):
    """The colour and the text of each element at `place` that is green, amber or red."""
    return [(colour, text) for colour, text, _ in browser.run(COLOURED, place)]


def shows(browser, place, *texts):
    """Waits for up to a minute until an element is visible and has all these texts."""
    script = "const it = document.querySelector(arguments[0]); return it?.checkVisibility() ? it.textContent : ''"
    try:
        until("text", lambda: all(map(browser.run(script, place).__contains__, texts)))
    except AssertionError:
        raise AssertionError(f"{place} lacks {texts}: {browser.run('return document.body.innerText')[:3000]}") from None


def inspect(browser, name):
    """Demands that the page fits its window, colours only health, and no script has failed or broken the policy."""
    if pictures := os.environ.get("CONSOLE_PICTURES"):
        Path(pictures, f"{name}.png").write_bytes(browser.screenshot())
    assert browser.run("return document.documentElement.scrollWidth <= innerWidth"), f"{name} is too wide"
    if browser.run("return innerWidth") < 700:
        assert not (cut := browser.run(CUT_OFF)), f"{name} cuts off {cut}"
    misleading = [(colour, text) for colour, text, is_health in browser.run(COLOURED, "body *") if not is_health]
    assert not misleading, f"{name} has colours that are not about health: {misleading}"
    log = browser.ask("POST", f"{browser.session}/se/log", {"type": "browser"})
    assert not [line for line in log if line["level"] == "SEVERE" and line["source"] != "network"], log
