// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"fmt"
	"image/color"
	"regexp"
	"slices"
	"strings"
	"testing"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// curve is a system's calls per second against the percentage of reads.
type curve struct {
	name   string
	points plotter.XYs
}

func (c *curve) add(reads, rate float64) { c.points = append(c.points, plotter.XY{X: reads, Y: rate}) }

// curveStyles differ in dashes and marks too, for readers who cannot tell the colors apart.
var curveStyles = []struct {
	color  color.RGBA
	dashes []vg.Length
	mark   draw.GlyphDrawer
}{
	{color.RGBA{0x00, 0x00, 0x00, 0xff}, []vg.Length{12, 3}, draw.RingGlyph{}},
	{color.RGBA{0x00, 0x72, 0xb2, 0xff}, nil, draw.CircleGlyph{}},
	{color.RGBA{0x00, 0x9e, 0x73, 0xff}, []vg.Length{5, 3}, draw.BoxGlyph{}},
	{color.RGBA{0xd5, 0x5e, 0x00, 0xff}, []vg.Length{7, 2, 1.5, 2}, draw.PyramidGlyph{}},
	{color.RGBA{0x88, 0x44, 0x99, 0xff}, []vg.Length{1.5, 2}, draw.CrossGlyph{}},
}

// drawChart returns the curves as SVG, on white. Members read so fast that their curve would flatten the others, so it may
// leave the chart. The legend then has the points that are missing.
func drawChart(curves []curve) ([]byte, error) {
	var highest, highestClient float64
	for _, c := range curves {
		_, _, _, rate := plotter.XYRange(c.points)
		highest = max(highest, rate)
		if c.name != "zk" {
			highestClient = max(highestClient, rate)
		}
	}
	top := 1.15 * cmp.Or(highestClient, highest, 1)

	const margin, legendRow, legendColumn = 10, 16, 115
	sans := font.Font{Typeface: "Liberation", Variant: "Sans", Size: 10}
	canvas := vgsvg.New(480, 310)
	page := draw.New(canvas)
	page.SetColor(color.White)
	page.Fill(page.Rectangle.Path())
	page = draw.Crop(page, margin, -margin, margin, -margin)

	p, grid := plot.New(), plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = nil, color.Gray{0xbb}
	p.Add(grid)
	var column vg.Length
	for i, c := range curves {
		line, marks, err := plotter.NewLinePoints(c.points)
		if err != nil {
			return nil, err
		}
		style := curveStyles[i%len(curveStyles)]
		line.LineStyle = draw.LineStyle{Color: style.color, Width: 1.5, Dashes: style.dashes}
		marks.GlyphStyle = draw.GlyphStyle{Color: style.color, Radius: 3.5, Shape: style.mark}
		p.Add(line, marks)

		legend := plot.NewLegend() // above the plot, where no line crosses it; the members have the first row
		legend.Top, legend.Left, legend.ThumbnailWidth, legend.TextStyle.Font = true, true, 36, sans
		if c.name != "zk" {
			legend.XOffs, legend.YOffs = column*legendColumn, -legendRow
			column++
		}
		legend.Add(c.label(top), line, marks)
		legend.Draw(page)
	}
	p.X.Label.Text, p.X.Max = "share of reads, %", 100
	p.Y.Label.Text, p.Y.Max = "calls a second (1 KiB, 64 callers)", top
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Min, axis.Padding, axis.Label.Padding = 0, 0, 5
		axis.Tick.Marker, axis.Tick.Label.Font, axis.Label.TextStyle.Font = plot.TickerFunc(evenTicks), sans, sans
	}
	p.Y.Tick.LineStyle = grid.Horizontal
	p.Draw(draw.Crop(page, 0, 0, 0, -2.5*legendRow))

	var svg bytes.Buffer
	_, err := canvas.WriteTo(&svg)
	// Few readers have that font, and Arial has the same widths.
	return bytes.ReplaceAll(svg.Bytes(), []byte("Liberation Sans"), []byte("Liberation Sans,Arial,sans-serif")), err
}

// label is the curve's name, with its points above top.
func (c curve) label(top float64) string {
	var above []string
	for _, point := range c.points {
		if point.Y > top {
			above = append(above, fmt.Sprintf("%s at %.0f %%", rounded(point.Y, 3), point.X))
		}
	}
	if above == nil {
		return c.name
	}
	return c.name + " (" + strings.Join(above, ", ") + ")"
}

// evenTicks returns at most 11 ticks from zero, in steps of 1, 2 or 5 times a power of ten.
func evenTicks(_, top float64) (ticks []plot.Tick) {
	step := 1.0
	for i := 0; top/step > 10; i++ {
		step *= []float64{2, 2.5, 2}[i%3]
	}
	for at := 0.0; at <= top; at += step {
		ticks = append(ticks, plot.Tick{Value: at, Label: rounded(at, 3)})
	}
	return ticks
}

func TestChart(t *testing.T) {
	curves := []curve{{name: "zk"}, {name: "zk's clients"}, {name: "ZooKeeper"}}
	for i, rates := range [][]float64{{20e3, 40e3, 200e3, 3e6}, {12e3, 20e3, 50e3, 80e3}, {7e3, 10e3, 20e3, 30e3}} {
		for k, rate := range rates {
			curves[i].add(float64(shareWorkloads[k].reads), rate)
		}
	}
	svg, err := drawChart(curves)
	if err != nil {
		t.Fatal(err)
	}
	var chart struct {
		Texts  []string `xml:"g>text"`
		Turned string   `xml:"g>g>text"`
		Paths  []struct {
			Outline string `xml:"d,attr"`
			Style   string `xml:"style,attr"`
		} `xml:"g>path"`
	}
	if err := xml.Unmarshal(svg, &chart); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"zk (200,000 at 90 %, 3,000,000 at 100 %)|zk's clients|ZooKeeper|",
		"|share of reads, %|0|10|", "|100|0|10,000|", "|80,000|90,000",
	} {
		if got := strings.Join(chart.Texts, "|"); !strings.Contains(got, want) {
			t.Errorf("got the texts %q, want them to have %q", got, want)
		}
	}
	if !strings.HasPrefix(chart.Turned, "calls a second") {
		t.Errorf("the vertical axis has the label %q, want calls a second", chart.Turned)
	}
	if first := chart.Paths[0]; first.Outline != "M0,0L480,0L480,310L0,310Z" || first.Style != "fill:#FFFFFF" {
		t.Errorf("the first shape is %v, want a white background", first)
	}
	var dashes []string // of the lines with several segments
	for _, path := range chart.Paths {
		if strings.Contains(path.Style, "stroke-width:1.5") && strings.Count(path.Outline, "L") > 1 {
			dashes = append(dashes, regexp.MustCompile("dasharray:[^;]*").FindString(path.Style))
		}
	}
	if slices.Sort(dashes); len(slices.Compact(slices.Clone(dashes))) != len(curves) {
		t.Errorf("got lines with the dashes %q, want %d that differ", dashes, len(curves))
	}
	if len(svg) > 30_000 {
		t.Errorf("got %d bytes, want at most 30,000", len(svg))
	}
}
